/* A temporary SQLite database, in one transaction that is never committed. SQLite creates its file
 * only when the cache is full, and unlinks it at once. */
#include "client/import/repeats.h"

#include <sqlite3.h>
#include <string.h>

#define SET_UP                                                                   \
    "PRAGMA temp_store=FILE; PRAGMA cache_size=-32768; PRAGMA journal_mode=OFF;" \
    "CREATE TABLE seen(key INTEGER PRIMARY KEY, file, line, checksum, repeats); BEGIN"
#define ADD "INSERT OR IGNORE INTO seen VALUES(?1, ?2, ?3, ?4, 0)"
#define COUNT \
    "UPDATE seen SET repeats = repeats + 1 WHERE key = ?1 RETURNING file, line, checksum, repeats"

static bool open_table(struct import_repeats *seen)
{
    const int flags = SQLITE_OPEN_READWRITE | SQLITE_OPEN_NOMUTEX;

    return sqlite3_open_v2("", &seen->db, flags, NULL) == SQLITE_OK &&
           sqlite3_exec(seen->db, SET_UP, NULL, NULL, NULL) == SQLITE_OK &&
           sqlite3_prepare_v2(seen->db, ADD, -1, &seen->add, NULL) == SQLITE_OK &&
           sqlite3_prepare_v2(seen->db, COUNT, -1, &seen->count, NULL) == SQLITE_OK;
}

/* Of ten million different rows, two share a key in one import of 370,000. */
static int64_t key_of(const struct uuid *identity)
{
    uint64_t half[2];

    memcpy(half, identity->byte, sizeof half);
    return (int64_t)(half[0] * UINT64_C(0x9e3779b97f4a7c15) + half[1]);
}

static bool add(struct import_repeats *seen, int64_t key, const struct import_sighting *row)
{
    (void)sqlite3_bind_int64(seen->add, 1, key);
    (void)sqlite3_bind_int64(seen->add, 2, row->file);
    (void)sqlite3_bind_int64(seen->add, 3, row->line);
    (void)sqlite3_bind_int64(seen->add, 4, row->checksum);
    (void)sqlite3_step(seen->add);
    return sqlite3_reset(seen->add) == SQLITE_OK;
}

static bool count(struct import_repeats *seen, int64_t key, struct import_sighting *row)
{
    struct sqlite3_stmt *st = seen->count;

    (void)sqlite3_bind_int64(st, 1, key);
    if (sqlite3_step(st) == SQLITE_ROW) {
        *row = (struct import_sighting){sqlite3_column_int64(st, 0), sqlite3_column_int64(st, 1),
                                        sqlite3_column_int64(st, 2), sqlite3_column_int64(st, 3)};
    }
    return sqlite3_reset(st) == SQLITE_OK;
}

int import_repeats_add(struct import_repeats *seen, const struct uuid *identity,
                       struct import_sighting *row, struct err *e)
{
    int64_t key = key_of(identity);

    if ((seen->db != NULL ? seen->count != NULL : open_table(seen)) && add(seen, key, row) &&
        (sqlite3_changes(seen->db) > 0 || count(seen, key, row))) {
        return 0;
    }
    return err_set(e, ERR_IO,
                   "cannot compare the rows in a temporary file (%s); set TMPDIR to a folder with "
                   "40 bytes of free space for each row",
                   sqlite3_errmsg(seen->db));
}

void import_repeats_close(struct import_repeats *seen)
{
    sqlite3_finalize(seen->add);
    sqlite3_finalize(seen->count);
    sqlite3_close(seen->db);
    *seen = (struct import_repeats){0};
}
