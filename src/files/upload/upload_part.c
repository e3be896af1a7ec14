/* Copies a part of a concatenation into the final upload.
 *
 * The part is read from the device and compared with the hash that was saved with its last byte,
 * which is its read-back verification. A complete part never changes, so it needs no lock: if it is
 * removed meanwhile, the copy fails. */
#include <errno.h>
#include <stdlib.h>
#include <string.h>

#include "base/ensure.h"
#include "files/upload/upload_internal.h"
#include "os/os.h"

static int copy(struct upload *u, int fd, uint64_t at, uint64_t size, struct blake3 *hash,
                struct err *e)
{
    struct bulk reader = {.uncached = true};
    char *piece = malloc(UPLOAD_PIECE_BYTES);
    int r = 0;

    if (piece == NULL) {
        return err_set(e, ERR_NO_MEMORY, "out of memory for a part");
    }
    for (uint64_t done = 0; r == 0 && done < size;) {
        size_t n = size - done < UPLOAD_PIECE_BYTES ? (size_t)(size - done) : UPLOAD_PIECE_BYTES;
        int64_t got = bulk_read(&reader, fd, piece, n, done);
        if (got < 0) {
            r = err_os(e, (int)got, "read", "a part");
        } else if ((size_t)got < n) {
            r = err_set(e, ERR_CORRUPT, "a part is shorter than its synced offset");
        } else if (uploads_stopping(u->us)) {
            r = err_set(e, ERR_NOT_READY, "the process is stopping");
        } else {
            blake3_add(hash, piece, n);
            done += n;
            size_t missing = at + done > u->written ? (size_t)(at + done - u->written) : 0;
            ensure(missing <= n);
            r = upload_write(u, piece + n - missing, missing, NULL, e);
        }
    }
    free(piece);
    return r;
}

static bool same_digest(const struct blake3 *a, const struct blake3 *b)
{
    uint8_t first[BLAKE3_LEN], second[BLAKE3_LEN];

    blake3_end(a, first);
    blake3_end(b, second);
    return memcmp(first, second, BLAKE3_LEN) == 0;
}

int upload_append_part(struct upload *u, const char *part_id, uint64_t at, struct err *e)
{
    char path[UPLOADS_PATH_MAX];
    struct upload_info part;
    struct upload_saved saved;
    struct blake3 hash;

    int r = upload_load(u->us, slice_cstr(part_id), &part, e);
    if (r != 0) {
        return r;
    }
    upload_path(u->us, path, part_id, ".state");
    r = upload_state_peek(path, &part, &saved, e);
    if (r != 0) {
        return r;
    }
    if (saved.offset != part.size || part.size > u->info.size - at) {
        return err_set(e, ERR_CORRUPT, "a part is no longer complete");
    }
    upload_path(u->us, path, part_id, "");
    int fd = os_open(path, O_RDONLY, 0);
    if (fd < 0) {
        return fd == -ENOENT ? err_set(e, ERR_CORRUPT, "the file of a part is missing")
                             : err_os(e, fd, "open", path);
    }
    blake3_start(&hash);
    r = os_drop_cache(fd);
    r = r < 0 ? err_os(e, r, "drop the cache of", path) : copy(u, fd, at, part.size, &hash, e);
    (void)os_close(fd); /* read only */
    if (r == 0 && saved.hash_usable && !same_digest(&hash, &saved.hash)) {
        return err_set(e, ERR_CORRUPT, "a part has changed on the disk since it was received");
    }
    return r;
}
