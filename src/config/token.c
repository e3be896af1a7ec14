/* One secret and its rules (spec/history.md section 3: 1 to 4096 visible ASCII bytes, no spaces).
 */
#include "config/token.h"

#include <stdatomic.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>

#include "base/ensure.h"
#include "base/log.h"
#include "os/os.h"
#include "os/text_file.h"

#define PADDING_BYTES_MAX 256 /* white space around the secret */

bool token_valid(struct slice s, size_t max)
{
    for (size_t i = 0; i < s.len; i++) {
        if (s.ptr[i] <= 0x20 || s.ptr[i] >= 0x7f) {
            return false;
        }
    }
    return s.len >= 1 && s.len <= max;
}

static bool password_valid(struct slice s)
{
    for (size_t i = 0; i < s.len; i++) {
        if ((unsigned char)s.ptr[i] < 0x20 || s.ptr[i] == 0x7f) {
            return false;
        }
    }
    return s.len >= 1 && s.len <= TOKEN_MAX;
}

/* A client reads its token file again for each request, but warns about it only once. */
static void warn_if_shared(const char *name, const struct os_stat *st)
{
    static _Atomic uint64_t warned_inode = UINT64_MAX;

    if (S_ISREG(st->mode) && (st->mode & 077) != 0 &&
        atomic_exchange(&warned_inode, st->inode) != st->inode) {
        log_line(LOG_WARN, "config", "%s can be read by others (mode %03o)", name,
                 st->mode & 0777u);
    }
}

/* Appends the trimmed content, or nothing if it is too long. `label` names the file in messages. */
static int read_secret(const char *label, const char *path, size_t max, struct buf *out,
                       struct err *e)
{
    char name[256];
    struct buf text = {0};
    struct os_stat st;
    int fd = os_open(path, O_RDONLY, 0);

    ensure(out->len == 0);
    (void)snprintf(name, sizeof name, "%s %.200s", label, path);
    if (fd < 0) {
        (void)err_os(e, fd, "open", name);
        return ERR_USAGE;
    }
    if (os_fstat(fd, &st) == 0) {
        warn_if_shared(name, &st);
    }
    int r = buf_reserve(&text, max + PADDING_BYTES_MAX)
                ? text_file_load_fd(fd, name, max + PADDING_BYTES_MAX, &text, e)
                : ERR_NO_MEMORY;
    struct slice secret = slice_trim(buf_slice(&text));
    (void)os_close(fd);
    if (r == 0 && secret.len <= max) {
        buf_put_slice(out, secret);
    }
    token_forget(&text);
    if (r == ERR_NO_MEMORY || out->failed) {
        return err_set(e, ERR_NO_MEMORY, "out of memory");
    }
    return r == 0 || r == ERR_BODY_TOO_LARGE ? 0 : ERR_USAGE;
}

static int read_token(const char *path, size_t max, struct buf *out, struct err *e)
{
    int r = read_secret("token file", path, max, out, e);

    if (r == 0 && !token_valid(buf_slice(out), max)) {
        token_forget(out);
        r = err_set(e, ERR_USAGE,
                    "token file %s: the token must be 1 to %zu visible ASCII characters", path,
                    max);
    }
    return r;
}

int token_from_file(const char *path, struct buf *out, struct err *e)
{
    return read_token(path, TOKEN_MAX, out, e);
}

int bearer_from_file(const char *path, struct buf *out, struct err *e)
{
    int r = read_token(path, BEARER_BYTES_MAX, out, e);
    const char *key = r == 0 ? memmem(out->ptr, out->len, "tms_", 4) : NULL;

    if (key != NULL && key > out->ptr && strchr("\"'=", key[-1]) != NULL) {
        token_forget(out);
        r = err_set(e, ERR_USAGE, "token file %s: write the key alone, without quotes or a name",
                    path);
    }
    return r;
}

int password_from_file(const char *setting, const char *path, struct buf *out, struct err *e)
{
    int r = read_secret(setting, path, TOKEN_MAX, out, e);

    if (r == 0 && !password_valid(buf_slice(out))) {
        token_forget(out);
        r = err_set(
            e, ERR_USAGE,
            "%s %s: the password must be one line of 1 to %d bytes, without control characters",
            setting, path, TOKEN_MAX);
    }
    return r;
}

void token_forget(struct buf *token)
{
    if (token->ptr != NULL) {
        explicit_bzero(token->ptr, token->cap);
    }
    buf_free(token);
}
