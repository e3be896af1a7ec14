/* A copy that is being written has a random name and is locked. */
#include "client/put/spool.h"

#include <errno.h>
#include <stdio.h>

#include "os/os.h"
#include "term/interrupt.h"
#include "term/output.h"

#define SPOOL_PREFIX "tallyman-stdin-"

static int copy_stdin(int fd, const char *path, struct client *c, struct sha256 *hash,
                      struct err *e)
{
    char chunk[65536];

    for (uint64_t size = 0;;) {
        int64_t n = os_poll_in(0, 100) != 0 ? os_read(0, chunk, sizeof chunk) : -EAGAIN;

        if (interrupt_came()) { /* checked first, because Ctrl-C also ends the writer */
            return err_set(e, ERR_REFUSED, "standard input: stopped; nothing was sent");
        }
        if (n == -EAGAIN) {
            continue;
        }
        if (n < 0) {
            return err_os(e, (int)n, "read", "standard input");
        }
        if (tus_check_size(c, "standard input", size + (uint64_t)n, e) != 0) {
            return e->code;
        }
        if (n == 0 && size == 0) { /* as when the pipe's writer has failed */
            return err_set(e, ERR_REFUSED,
                           "standard input is empty, so nothing was sent; check the command that "
                           "writes it, or name a file to upload an empty one");
        }
        int r = n == 0 ? os_fsync(fd) : os_pwrite_all(fd, chunk, (size_t)n, size, NULL);
        if (r != 0 || n == 0) {
            return r == 0 ? 0 : err_os(e, r, "write", path);
        }
        sha256_add(hash, chunk, (size_t)n);
        size += (uint64_t)n;
    }
}

int put_spool_write(const char *dir, struct client *c, const struct put_target *target,
                    const char *filename, char path[TUS_PATH_MAX], struct err *e)
{
    char temp[TUS_PATH_MAX], key[PUT_KEY_SIZE], hex[SHA256_HEX_LEN + 1];
    uint8_t digest[SHA256_LEN];
    unsigned long long salt = 0;
    struct sha256 hash;

    (void)os_random(&salt, sizeof salt); /* O_EXCL catches a collision */
    (void)snprintf(temp, sizeof temp, "%s/" SPOOL_PREFIX "%016llx.incomplete", dir, salt);
    int fd = os_open(temp, O_WRONLY | O_CREAT | O_EXCL, 0600);
    if (fd < 0) {
        return err_os(e, fd, "create", temp);
    }
    (void)os_flock(fd, LOCK_EX | LOCK_NB); /* only keeps resume from reporting it */
    put_key(target, "", filename, key);
    sha256_start(&hash);
    sha256_add(&hash, key, sizeof key - 1);
    sha256_add(&hash, ".json", sizeof ".json"); /* so that the copies of 0.12.0 are found */
    int r = copy_stdin(fd, temp, c, &hash, e);
    sha256_end(&hash, digest);
    hex_encode(hex, digest, SHA256_LEN);
    (void)snprintf(path, TUS_PATH_MAX, "%s/" SPOOL_PREFIX "%.32s", dir, hex);
    if (r == 0) {
        r = os_rename(temp, path);
        r = r != 0 ? r : os_sync_dir(dir);
        r = r != 0 ? err_os(e, r, "rename", temp) : 0;
    }
    if (r != 0) {
        (void)os_unlink(temp);
    }
    (void)os_close(fd); /* it is synced, or has failed */
    return r;
}

bool put_spool_is_one(const char *path)
{
    const char *name = strrchr(path, '/');

    return name != NULL && slice_starts(slice_cstr(name + 1), SLICE(SPOOL_PREFIX));
}

struct report {
    const char *dir;
    size_t count;
};

static int report_entry(void *ctx, const char *name)
{
    struct report *report = ctx;
    char path[TUS_PATH_MAX];

    (void)snprintf(path, sizeof path, "%s/%s", report->dir, name);
    int fd = put_spool_is_one(path) ? os_open(path, O_RDONLY | O_NONBLOCK, 0) : -1;
    if (fd < 0) {
        return 0;
    }
    if (os_flock(fd, LOCK_SH | LOCK_NB) == 0) {
        output_error("resume",
                     "%s: standard input that was not uploaded; put this file or remove it", path);
        report->count++;
    }
    (void)os_close(fd);
    return 0;
}

size_t put_spool_report_all(const char *dir)
{
    struct report report = {.dir = dir};

    (void)os_list(dir, report_entry, &report); /* resume has reported an unreadable directory */
    return report.count;
}

void put_spool_remove(const char *dir, const char *path)
{
    char spool[TUS_PATH_MAX];

    if (put_spool_is_one(path) &&
        snprintf(spool, sizeof spool, "%s%s", dir, strrchr(path, '/')) < TUS_PATH_MAX &&
        put_is_same_file(spool, path)) {
        (void)os_unlink(spool);
    }
}
