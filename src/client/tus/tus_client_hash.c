/* The first pass over a file: its size and BLAKE3, which the server asks for before the first byte.
 *
 * The second pass, when the bytes are sent, is not hashed again: the server does that, and refuses
 * (422) what changed between the two. Reading goes by pread, so that the descriptor has no position
 * that an interrupted upload could leave somewhere. Nothing is written. */
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>

#include "base/ensure.h"
#include "client/tus/tus_client_internal.h"
#include "os/links.h"
#include "os/os.h"
#include "term/interrupt.h"

static int check_file(const struct tus_content *c, const struct os_stat *st, struct err *e)
{
    if (!S_ISREG(st->mode)) {
        return err_set(e, ERR_USAGE, "%.200s: is not a regular file", c->name);
    }
    return 0;
}

static int read_all(const struct tus_content *c, struct blake3 *h, void *piece, struct err *e)
{
    struct progress progress;
    uint64_t at = 0;
    int r = 0;
    progress_start_silent(&progress, "hashing", c->size, 0);
    while (r == 0 && at < c->size) {
        uint64_t left = c->size - at;
        int64_t n =
            os_pread_full(c->fd, piece, left < TUS_BUFFER_BYTES ? left : TUS_BUFFER_BYTES, at);
        if (interrupt_came()) {
            r = err_set(e, ERR_REFUSED, "%.200s: stopped; nothing was sent", c->name);
        } else if (n < 0) {
            r = err_os(e, (int)n, "read", c->name);
        } else if (n == 0) {
            r = err_set(e, ERR_USAGE, "%.200s: was truncated while it was read", c->name);
        } else {
            blake3_add(h, piece, (size_t)n);
            at += (uint64_t)n;
            progress_update(&progress, at);
        }
    }
    progress_end();
    return r;
}

static int open_source(struct tus_content *c, const struct tus_source *source, struct err *e)
{
    const char *name = source->name;
    /* Non-blocking, so that a pipe without a writer is refused and not waited for. */
    int fd = source->refuses_links ? os_open_without_links(source->path, O_RDONLY | O_NONBLOCK)
                                   : os_open(source->path, O_RDONLY | O_NONBLOCK, 0);
    if (fd == -ELOOP && source->refuses_links) {
        return err_set(e, ERR_USAGE, "%.200s: it or its folder was replaced by a link", name);
    }
    if (fd == -ENOENT && os_file_type(source->path) == S_IFLNK) {
        return err_set(e, ERR_NOT_FOUND,
                       "%.200s: is a link without a target; remove or repair it, then repeat the "
                       "command",
                       name);
    }
    if (fd < 0) {
        return err_os(e, fd, "open", name);
    }
    c->fd = fd;
    return 0;
}

int tus_content_open(struct tus_content *c, const char *name, struct err *e)
{
    return tus_content_open_source(c, &(struct tus_source){.path = name, .name = name}, e);
}

int tus_content_open_source(struct tus_content *c, const struct tus_source *source, struct err *e)
{
    const char *name = source->name;
    struct os_stat st;
    struct blake3 h;
    uint8_t digest[BLAKE3_LEN];
    *c = (struct tus_content){.fd = -1, .name = name};
    struct os_file_stamp stamp;
    (void)os_file_stamp(source->path, &stamp); /* without one, the file is read again next time */
    memcpy(c->stamp, stamp.text, sizeof c->stamp);
    int r = open_source(c, source, e);
    if (r != 0) {
        return r;
    }
    r = os_fstat(c->fd, &st);
    r = r < 0 ? err_os(e, r, "stat", name) : check_file(c, &st, e);
    if (r != 0) {
        return r;
    }
    c->size = st.size;
    c->mtime_ms = st.mtime_ms;
    c->inode = st.inode;
    if (source->stamp != NULL && os_file_stamps_match(source->stamp, c->stamp)) {
        (void)snprintf(c->checksum, sizeof c->checksum, "%s", source->checksum);
        return 0;
    }
    void *piece = malloc(c->size < TUS_BUFFER_BYTES ? c->size + 1 : TUS_BUFFER_BYTES);
    if (piece == NULL) {
        return err_set(e, ERR_NO_MEMORY, "out of memory");
    }
    blake3_start(&h);
    r = read_all(c, &h, piece, e);
    free(piece);
    if (r != 0) {
        return r;
    }
    r = os_fstat(c->fd, &st);
    if (r < 0) {
        return err_os(e, r, "stat", name);
    }
    if (st.size != c->size || st.mtime_ms != c->mtime_ms) {
        return err_set(e, ERR_USAGE,
                       "%.200s: changed while it was read; upload it once it is complete", name);
    }
    blake3_end(&h, digest);
    memcpy(c->checksum, TUS_CHECKSUM_PREFIX, sizeof TUS_CHECKSUM_PREFIX - 1);
    hex_encode(c->checksum + sizeof TUS_CHECKSUM_PREFIX - 1, digest, sizeof digest);
    ensure(c->checksum[TUS_CHECKSUM_LEN] == '\0');
    return 0;
}

bool tus_content_differs(const char *path, const char *checksum)
{
    struct tus_content now;
    struct err e = {0};
    bool differs = tus_content_open(&now, path, &e) == 0 ? strcmp(now.checksum, checksum) != 0
                                                         : e.os_errno != ENOENT;
    tus_content_close(&now);
    return differs;
}

void tus_content_close(struct tus_content *c)
{
    if (c->fd >= 0) {
        (void)os_close(c->fd); /* only read from */
    }
    c->fd = -1;
}
