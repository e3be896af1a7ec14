/* backup_part_hashes: ClickHouse's checksums of the files that a run has linked into its tree.
 *
 * Such a file is read before it is linked. Its checksum is computed in that pass, so the proof of
 * the tree need not read it again. A file that was written is not noted, because the proof has to
 * read it back. */
#include <stdlib.h>

#include "backup/backup.h"
#include "base/array.h"
#include "events/parts/part_check.h"

struct backup_part_hash {
    uint8_t name[16]; /* first half of the SHA-256 of its path */
    uint64_t size;
    struct city128 hash;
};

static struct backup_part_hash named(const char *path)
{
    struct backup_part_hash file = {};
    uint8_t digest[SHA256_LEN];

    sha256_once(slice_cstr(path), digest);
    memcpy(file.name, digest, sizeof file.name);
    return file;
}

static int by_name(const void *a, const void *b)
{
    const struct backup_part_hash *x = a, *y = b;

    return memcmp(x->name, y->name, sizeof x->name);
}

void backup_note_part_hash(struct backup_part_hashes *hashes, const char *path, uint64_t size,
                           struct city128 hash)
{
    struct backup_part_hash file = named(path);

    file.size = size;
    file.hash = hash;
    /* Without memory, the proof reads the file. */
    if (ARRAY_RESERVE(hashes->file, hashes->count, hashes->cap, 256)) {
        hashes->file[hashes->count++] = file;
        hashes->sorted = false;
    }
}

struct search {
    const struct backup_part_hashes *hashes;
    const char *dir; /* the part's */
};

static int match_file(void *ctx, const struct part_file *file, struct err *e)
{
    const struct search *s = ctx;
    char path[BACKUP_FULL_MAX];
    int r = backup_join(path, s->dir, file->name, e);

    if (r != 0) {
        return r;
    }
    const struct backup_part_hash wanted = named(path);
    const struct backup_part_hash *noted =
        bsearch(&wanted, s->hashes->file, s->hashes->count, sizeof wanted, by_name);
    return noted != nullptr && noted->size == file->size && noted->hash.low == file->hash.low &&
                   noted->hash.high == file->hash.high
               ? 0
               : err_set(e, ERR_NOT_FOUND, "%.100s has to be read", file->name);
}

bool backup_part_matches_hashes(struct backup_part_hashes *hashes, const char *dir)
{
    struct buf checksums = {};
    struct err ignored;

    if (hashes->count == 0) {
        return false;
    }
    if (!hashes->sorted) {
        qsort(hashes->file, hashes->count, sizeof *hashes->file, by_name);
        hashes->sorted = true;
    }
    bool matches = part_read_file(dir, "checksums.txt", &checksums, &ignored) == 0 &&
                   part_each_checksum(buf_slice(&checksums), match_file,
                                      &(struct search){hashes, dir}, &ignored) == 0;
    buf_free(&checksums);
    return matches;
}
