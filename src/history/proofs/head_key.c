/* The file is PEM (PKCS#8), mode 0600. It is made once, at the first start, and never changed:
 *
 *   write head.key.tmp (new, 0600), sync, rename to head.key, sync the directory
 *
 * If power fails: before the rename there is at most head.key.tmp, which the next start removes and
 * makes anew; no head was signed with that key, since the server answers only behind the last step.
 * After the rename the file is whole, because its sync had returned; should the name itself be
 * lost, the next start finds none and makes another. Behind the last sync the key is there for
 * good.
 *
 * Refused, and the server then signs nothing: a file that others may read or write, a symbolic link
 * (it would lead out of the directory that we guard), anything that is no file, no PEM, or another
 * kind of key. A key is a secret; its text is wiped from memory behind every use. */
#include "history/proofs/head_key.h"

#include <errno.h>
#include <fcntl.h>
#include <openssl/crypto.h>
#include <sys/stat.h>

#include "os/file.h"
#include "os/os.h"

#define KEY_BYTES_MAX 4096u

static void forget(struct buf *secret)
{
    if (secret->ptr != NULL) {
        OPENSSL_cleanse(secret->ptr, secret->cap);
    }
    buf_free(secret);
}

static int read_key(int fd, struct ed25519_key **key, struct err *e)
{
    char text[KEY_BYTES_MAX];
    struct os_stat st;
    int r = os_fstat(fd, &st);
    int64_t n;

    if (r < 0) {
        return err_os(e, r, "stat", HEAD_KEY_FILE);
    }
    if (!S_ISREG(st.mode)) {
        return err_set(e, ERR_REFUSED, HEAD_KEY_FILE " is not a regular file");
    }
    if ((st.mode & 077) != 0) {
        return err_set(e, ERR_REFUSED,
                       HEAD_KEY_FILE " is accessible to other users (mode %04o): chmod 600, or "
                                     "remove it if they may have read it",
                       st.mode & 07777);
    }
    n = os_pread_full(fd, text, sizeof text, 0);
    if (n < 0) {
        return err_os(e, (int)n, "read", HEAD_KEY_FILE);
    }
    *key = (size_t)n < sizeof text ? ed25519_from_pem(slice_of(text, (size_t)n)) : NULL;
    OPENSSL_cleanse(text, sizeof text);
    return *key != NULL ? 0 : err_set(e, ERR_REFUSED, HEAD_KEY_FILE " holds no Ed25519 key in PEM");
}

static int make_key(const char *data, struct ed25519_key **key, struct err *e)
{
    struct buf pem = {0};
    int r;

    *key = ed25519_new();
    /* Reserved in one piece, so that no copy of it stays behind in freed memory. */
    if (*key == NULL || !buf_reserve(&pem, KEY_BYTES_MAX) || !ed25519_put_pem(*key, &pem)) {
        r = err_set(e, ERR_NO_MEMORY, "out of memory for a key");
    } else {
        r = os_replace_in(data, HEAD_KEY_FILE, buf_slice(&pem), e);
    }
    forget(&pem);
    if (r != 0) {
        ed25519_free(*key);
        *key = NULL;
    }
    return r;
}

int head_key_open(const char *data, struct ed25519_key **key, bool *made, struct err *e)
{
    char path[OS_PATH_BYTES];
    int fd;
    int r;

    *key = NULL;
    *made = false;
    if (path_join(path, data, HEAD_KEY_FILE, e) != 0) {
        return err_set(e, ERR_USAGE, "the path of the data directory is too long");
    }
    /* O_NONBLOCK: a pipe there must not hold the start up. */
    fd = os_open(path, O_RDONLY | O_NOFOLLOW | O_NONBLOCK, 0);
    if (fd == -ENOENT) {
        *made = true;
        return make_key(data, key, e);
    }
    if (fd == -ELOOP) {
        return err_set(e, ERR_REFUSED, HEAD_KEY_FILE " is a symbolic link");
    }
    if (fd < 0) {
        return err_os(e, fd, "open", HEAD_KEY_FILE);
    }
    r = read_key(fd, key, e);
    (void)os_close(fd);
    return r;
}
