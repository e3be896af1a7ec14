/* checksums.txt is a version line followed by compressed blocks. Each block has a 16-byte checksum,
 * a method byte, its size from that byte on and its original size. The content is a count, then the
 * name, size and hash of each file. A file is hashed in pieces of 2,048 bytes, each seeded with the
 * hash of the one before. */
#include "events/parts/part_check.h"

#include <endian.h>
#include <errno.h>
#include <fnmatch.h>
#include <lz4.h>
#include <sys/param.h>
#include <zstd.h>

#include "os/bulk.h"
#include "os/file.h"
#include "os/os.h"

#define VERSION_LINE    "checksums format version: 4\n"
#define METHOD_NONE     0x02
#define METHOD_LZ4      0x82
#define METHOD_ZSTD     0x90
#define HASH_BYTES      16u
#define BLOCK_HEADER    25u
#define SMALL_BYTES_MAX (4u << 20)
#define HASH_PIECE      2048u
#define READ_BYTES      (32 * HASH_PIECE)

static int file_failure(struct err *e, int64_t result, const char *name)
{
    if (result == -EIO || result == -EBADMSG || result == -EUCLEAN || result == -EISDIR) {
        return err_set(e, ERR_CORRUPT, "%.100s is unreadable", name);
    }
    return result == -ENOENT || result == -ENOTDIR
               ? err_set(e, ERR_NOT_FOUND, "%.100s is missing", name)
               : err_os(e, (int)result, "read", name);
}

static int open_file(const char *dir, const char *name, uint64_t *size, struct err *e)
{
    char path[OS_PATH_BYTES];
    struct os_stat st = {0};
    int r = path_join(path, dir, name, e);

    if (r != 0) {
        return r;
    }
    int fd = os_open(path, O_RDONLY, 0);
    r = fd < 0 ? fd : os_fstat(fd, &st);
    if (r < 0 && fd >= 0) {
        (void)os_close(fd);
    }
    *size = st.size;
    return r < 0 ? file_failure(e, r, name) : fd;
}

int part_read_file(const char *dir, const char *name, struct buf *out, struct err *e)
{
    uint64_t size = 0;
    int fd = open_file(dir, name, &size, e), r = 0;

    if (fd < 0) {
        return fd;
    }
    if (size > SMALL_BYTES_MAX) {
        r = err_set(e, ERR_CORRUPT, "%.100s is too large", name);
    } else if (!buf_reserve(out, size + 1)) {
        r = err_set(e, ERR_NO_MEMORY, "out of memory");
    } else {
        int64_t got = os_pread_full(fd, out->ptr + out->len, size, 0);

        r = got < 0 ? file_failure(e, got, name) : 0;
        out->len += got < 0 ? 0 : (size_t)got;
        out->ptr[out->len] = '\0';
    }
    (void)os_close(fd);
    return r;
}

/* ---- checksums.txt ---- */

static bool take(struct slice *rest, void *out, size_t size)
{
    if (rest->len < size) {
        return false;
    }
    memcpy(out, rest->ptr, size);
    *rest = slice_from(*rest, size);
    return true;
}

static bool take_number(struct slice *rest, uint64_t *out)
{
    uint8_t byte = 0x80;

    *out = 0;
    for (unsigned shift = 0; byte >= 0x80 && shift < 64 && take(rest, &byte, 1); shift += 7) {
        *out |= (uint64_t)(byte & 0x7f) << shift;
    }
    return byte < 0x80;
}

static bool take_hash(struct slice *rest, struct city128 *out)
{
    uint64_t halves[2] = {0};
    bool ok = take(rest, halves, sizeof halves);

    *out = (struct city128){le64toh(halves[0]), le64toh(halves[1])};
    return ok;
}

/* 1 if `stored` gave exactly `size` bytes, 0 if not, or -1 for an unknown method. */
static int decompress(uint8_t method, struct slice stored, char *out, uint32_t size)
{
    switch (method) {
    case METHOD_LZ4:
        return LZ4_decompress_safe(stored.ptr, out, (int)stored.len, (int)size) == (int)size;
    case METHOD_ZSTD:
        return ZSTD_decompress(out, size, stored.ptr, stored.len) == size;
    case METHOD_NONE:
        return stored.len == size && take(&stored, out, size);
    default:
        return -1;
    }
}

/* Sets *unknown if the block is intact, but its method cannot be read. */
static bool take_block(struct slice *rest, struct buf *out, bool *unknown)
{
    struct slice block = *rest;
    struct city128 expected;
    uint32_t sizes[2];
    uint8_t method;

    if (!take_hash(rest, &expected) || !take(rest, &method, 1) ||
        !take(rest, sizes, sizeof sizes)) {
        return false;
    }
    uint32_t stored = le32toh(sizes[0]) - (BLOCK_HEADER - HASH_BYTES), original = le32toh(sizes[1]);
    if (stored > rest->len || original == 0 || original > SMALL_BYTES_MAX - out->len ||
        !buf_reserve(out, original)) {
        return false;
    }
    int r = decompress(method, slice_of(rest->ptr, stored), out->ptr + out->len, original);
    if (r < 0) {
        struct city128 hash = city_hash128_unseeded(block.ptr + HASH_BYTES, le32toh(sizes[0]));
        *unknown = hash.low == expected.low && hash.high == expected.high;
    }
    out->len += r == 1 ? original : 0;
    *rest = slice_from(*rest, stored);
    return r == 1;
}

static bool take_file(struct slice *rest, struct part_file *file)
{
    struct city128 original_hash;
    uint64_t length, original_size;
    uint8_t compressed;

    *file = (struct part_file){0};
    return take_number(rest, &length) && length > 0 && length < sizeof file->name &&
           take(rest, file->name, length) && strchr(file->name, '/') == NULL &&
           take_number(rest, &file->size) && take_hash(rest, &file->hash) &&
           take(rest, &compressed, 1) &&
           (compressed == 0 ||
            (take_number(rest, &original_size) && take_hash(rest, &original_hash)));
}

int part_each_checksum(struct slice checksums, part_file_fn *fn, void *ctx, struct err *e)
{
    struct buf content = {0};
    struct part_file file;
    uint64_t count = 0;
    bool ok = slice_starts(checksums, SLICE(VERSION_LINE)), unknown = false;
    struct slice rest = ok ? slice_from(checksums, strlen(VERSION_LINE)) : checksums;
    int r = 0;

    while (ok && rest.len != 0) {
        ok = take_block(&rest, &content, &unknown);
    }
    if (unknown) {
        r = err_set(e, ERR_UNSUPPORTED,
                    "a part cannot be checked, because its checksums.txt has an unknown codec; use "
                    "the engine library that belongs to this version");
    }
    rest = buf_slice(&content);
    ok = ok && take_number(&rest, &count);
    for (; ok && r == 0 && count > 0; count--) {
        ok = take_file(&rest, &file);
        r = ok ? fn(ctx, &file, e) : 0;
    }
    if (r == 0 && (!ok || rest.len != 0)) {
        r = content.failed ? err_set(e, ERR_NO_MEMORY, "out of memory")
                           : err_set(e, ERR_CORRUPT, "checksums.txt is malformed");
    }
    buf_free(&content);
    return r;
}

/* ---- the files ---- */

struct check {
    const char *dir;
    enum part_depth depth;
    const atomic_bool *cancel;
};

struct city128 part_hash_add(struct city128 hash, struct slice piece)
{
    for (size_t i = 0; i < piece.len; i += HASH_PIECE) {
        hash = city_hash128(piece.ptr + i, MIN(piece.len - i, HASH_PIECE), hash);
    }
    return hash;
}

static int compare_contents(const struct check *c, int fd, const struct part_file *file,
                            struct err *e)
{
    char chunk[READ_BYTES];
    struct bulk reader = {0};
    struct city128 hash = {0};

    for (uint64_t at = 0; at < file->size; at += READ_BYTES) {
        int64_t got = bulk_read(&reader, fd, chunk, sizeof chunk, at);

        if (got < 0) {
            return file_failure(e, got, file->name);
        }
        if (c->cancel != NULL && atomic_load(c->cancel)) {
            return err_set(e, ERR_NOT_READY, "the server is stopping");
        }
        hash = part_hash_add(hash, slice_of(chunk, (size_t)got));
    }
    return hash.low == file->hash.low && hash.high == file->hash.high
               ? 0
               : err_set(e, ERR_CORRUPT, "%.100s does not match its checksum", file->name);
}

static int check_file(void *ctx, const struct part_file *file, struct err *e)
{
    const struct check *c = ctx;
    uint64_t size = 0;

    if (fnmatch("*.proj", file->name, 0) == 0) {
        return 0; /* an operator's projection, which holds no rows of its own */
    }
    int fd = open_file(c->dir, file->name, &size, e), r = 0;
    if (fd < 0) {
        return fd;
    }
    if (size != file->size) {
        r = err_set(e, ERR_CORRUPT, "%.100s has %llu bytes, not %llu", file->name,
                    (unsigned long long)size, (unsigned long long)file->size);
    } else if (c->depth == CHECK_CONTENTS) {
        r = compare_contents(c, fd, file, e);
    }
    (void)os_close(fd);
    return r;
}

int part_check(const char *dir, enum part_depth depth, const atomic_bool *cancel, struct err *e)
{
    struct check c = {dir, depth, cancel};
    struct buf text = {0};
    struct os_stat st;
    int r = part_read_file(dir, "columns.txt", &text, e); /* it has no checksum */

    if (r == 0 && (!slice_starts(buf_slice(&text), SLICE("columns format version: ")) ||
                   text.ptr[text.len - 1] != '\n')) {
        r = err_set(e, ERR_CORRUPT, "columns.txt is malformed");
    }
    buf_clear(&text);
    r = r != 0 ? r : part_read_file(dir, "checksums.txt", &text, e);
    r = r != 0 ? r : part_each_checksum(buf_slice(&text), check_file, &c, e);
    buf_free(&text);
    if (r == ERR_NOT_FOUND && os_stat(dir, &st) == 0) {
        r = e->code = ERR_CORRUPT;
    }
    return r;
}
