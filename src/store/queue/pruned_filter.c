/* Three filters of rising size are filled in turn, so a small instance pays only for the first.
 * At 24 bits a key, each is wrong about once in 70,000 queries. The last one takes any number of
 * keys, at a rising error rate. The constants and receipt_hash are part of the stored format.
 *
 * Bits are only ever set, so a save that is cut short loses nothing of an earlier one. */
#include "store/queue/pruned_filter.h"

#include <stdlib.h>

#include "base/hash.h"
#include "os/os.h"
#include "store/queue/receipt_filter.h"
#include "store/sql.h"

#define BLOCK_BYTES      65536
#define BYTES_PER_KEY    3
#define PROBES           12
#define LEVELS           3
#define BLOCKS_PER_SLICE 8

/* 2, 16 and 128 MiB; each size is a power of two. */
static const int64_t first_block[LEVELS + 1] = {0, 32, 32 + 256, 32 + 256 + 2048};

/* The level that takes the nth key. */
static int level_of(int64_t n)
{
    int level = 0;

    while (level < LEVELS - 1 && n > first_block[level + 1] * BLOCK_BYTES / BYTES_PER_KEY) {
        level++;
    }
    return level;
}

static uint64_t bit_of(uint64_t hash, int level, uint64_t probe)
{
    uint64_t start = (uint64_t)first_block[level] * BLOCK_BYTES * 8;
    uint64_t size = (uint64_t)first_block[level + 1] * BLOCK_BYTES * 8 - start;

    return start + ((hash + probe * (hash >> 32 | 1)) & (size - 1));
}

static bool level_has(const struct pruned_filter *f, int level, uint64_t hash)
{
    for (uint64_t probe = 0; probe < PROBES; probe++) {
        uint64_t bit = bit_of(hash, level, probe);

        if ((f->bits[bit / 8] >> bit % 8 & 1) == 0) {
            return false;
        }
    }
    return true;
}

bool pruned_filter_maybe(const struct pruned_filter *f, int64_t project, const struct uuid *uuid)
{
    int64_t keys = f->keys;

    if (keys == 0) {
        return false;
    }
    uint64_t hash = receipt_hash(f->seed, project, uuid->byte);
    for (int level = level_of(keys); level >= 0; level--) {
        if (level_has(f, level, hash)) {
            return true;
        }
    }
    return false;
}

/* Levels that are never touched take only address space. */
static int allocate(struct pruned_filter *f, struct err *e)
{
    if (f->bits == NULL) {
        f->bits = calloc((size_t)first_block[LEVELS], BLOCK_BYTES);
    }
    return f->bits != NULL ? 0 : err_set(e, ERR_NO_MEMORY, "out of memory for the receipt filter");
}

void pruned_filter_free(struct pruned_filter *f)
{
    free(f->bits);
    *f = (struct pruned_filter){0};
}

int pruned_filter_add(struct pruned_filter *f, int64_t project, const struct uuid *uuid,
                      struct err *e)
{
    int r = f->keys == 0 ? os_random(f->seed, sizeof f->seed) : 0;

    r = r < 0 ? err_os(e, r, "get random bytes", "for the receipt filter") : allocate(f, e);
    if (r != 0 || pruned_filter_maybe(f, project, uuid)) {
        return r;
    }
    uint64_t hash = receipt_hash(f->seed, project, uuid->byte);
    int level = level_of(f->keys + 1);
    for (uint64_t probe = 0; probe < PROBES; probe++) {
        uint64_t bit = bit_of(hash, level, probe);

        atomic_fetch_or(&f->bits[bit / 8], (uint8_t)(1u << bit % 8));
    }
    f->keys++;
    return 0;
}

/* ---- storage ---- */

static void *block_at(const struct pruned_filter *f, int64_t block)
{
    return f->bits + block * BLOCK_BYTES;
}

/* Covers the seed too, because the bits mean nothing under another one. */
static uint32_t checksum(const struct pruned_filter *f, const void *bits)
{
    return crc32c(crc32c(0, f->seed, sizeof f->seed), bits, BLOCK_BYTES);
}

int pruned_filter_save(const struct pruned_filter *f, struct sqlite3 *db, int64_t *block,
                       struct err *e)
{
    int64_t start = first_block[level_of(f->saved_keys + 1)];
    int64_t end = first_block[level_of(f->keys) + 1];
    int r = 0;

    if (f->keys == f->saved_keys) {
        return 0;
    }
    *block = *block > start ? *block : start;
    for (int i = 0; r == 0 && i < BLOCKS_PER_SLICE && *block < end; i++, ++*block) {
        const void *bits = block_at(f, *block);

        r = sql_run(db, "REPLACE INTO receipt_filter(block, crc, bits) VALUES(?1, ?2, ?3)",
                    SQL_ARGS(SQL_INT(*block), SQL_INT(checksum(f, bits)),
                             SQL_BLOB(slice_of(bits, BLOCK_BYTES))),
                    e);
    }
    if (r != 0 || *block < end) {
        return r != 0 ? r : STORE_AGAIN;
    }
    return sql_run(
        db,
        "REPLACE INTO meta(name, value)"
        " VALUES('filter_keys', ?1), ('filter_seed_0', ?2), ('filter_seed_1', ?3)",
        SQL_ARGS(SQL_INT(f->keys), SQL_INT((int64_t)f->seed[0]), SQL_INT((int64_t)f->seed[1])), e);
}

static int load_block(void *ctx, struct sqlite3_stmt *row, struct err *e)
{
    struct pruned_filter *f = ctx;
    struct slice bits = db_column(row, 2);

    (void)e;
    if (bits.len == BLOCK_BYTES && checksum(f, bits.ptr) == sqlite3_column_int64(row, 1)) {
        memcpy(block_at(f, sqlite3_column_int64(row, 0)), bits.ptr, BLOCK_BYTES);
        f->damaged_blocks--;
    }
    return 0;
}

int pruned_filter_load(struct pruned_filter *f, struct sqlite3 *db, struct err *e)
{
    enum { KEYS, SEED_0, SEED_1, COLUMNS };
    int64_t meta[COLUMNS] = {0};
    int r = sql_numbers(db,
                        "SELECT (SELECT value FROM meta WHERE name = 'filter_keys'),"
                        " (SELECT value FROM meta WHERE name = 'filter_seed_0'),"
                        " (SELECT value FROM meta WHERE name = 'filter_seed_1')",
                        NULL, meta, e);

    if (r != 0 || meta[KEYS] <= 0) {
        return r;
    }
    r = allocate(f, e);
    if (r != 0) {
        return r;
    }
    int64_t blocks = first_block[level_of(meta[KEYS]) + 1];
    f->seed[0] = (uint64_t)meta[SEED_0];
    f->seed[1] = (uint64_t)meta[SEED_1];
    f->keys = f->saved_keys = meta[KEYS];
    f->damaged_blocks = blocks;
    memset(block_at(f, 0), 0xff, (size_t)blocks * BLOCK_BYTES);
    return sql_each(db, "SELECT block, crc, bits FROM receipt_filter WHERE block BETWEEN 0 AND ?1",
                    SQL_ARGS(SQL_INT(blocks - 1)), load_block, f, e);
}
