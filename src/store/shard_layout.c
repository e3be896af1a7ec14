/* The table `shards`, and the hash that picks one of its rows. */
#include "store/shard_layout.h"

#include <sys/param.h>
#include <zlib.h>

#include "base/ensure.h"

#define HOUR_MS 3600000

uint64_t shard_route(int64_t event_id, struct slice distinct_id, int64_t received_ms)
{
    uint64_t key = (uint64_t)event_id;

    if (distinct_id.len != 0) {
        key = crc32_z(0, (const Bytef *)distinct_id.ptr, distinct_id.len);
    }
    return key + (uint64_t)(received_ms / HOUR_MS);
}

/* The jump consistent hash of Lamping and Veach. Without the last shard, the others keep their
 * events, so a shard that was never used can be taken away again. */
unsigned shard_home(const struct shard_layout *layout, int64_t event_id, uint64_t route)
{
    unsigned count = 1, home = 0;

    while (count < layout->count && layout->first_event_id[count] <= event_id) {
        count++;
    }
    for (double next = 0; next < count;) {
        home = (unsigned)next + 1;
        route = route * UINT64_C(2862933555777941757) + 1;
        next = home * (0x1p31 / (double)((route >> 33) + 1));
    }
    return home;
}

static int add_shard(void *ctx, struct sqlite3_stmt *row, struct err *e)
{
    struct shard_layout *layout = ctx;
    int64_t first = sqlite3_column_int64(row, 1);
    unsigned n = layout->count;

    if (n == SHARDS_MAX || sqlite3_column_int64(row, 0) != n + 1 ||
        (n > 0 && first < layout->first_event_id[n - 1])) {
        return err_set(e, ERR_CORRUPT, "the table shards has an invalid row; restore a backup");
    }
    layout->first_event_id[layout->count++] = first;
    return 0;
}

int shard_layout_read(struct sqlite3 *db, struct shard_layout *out, struct err *e)
{
    out->count = 0;
    return sql_each(db, "SELECT number, first_event_id FROM shards ORDER BY number", NULL,
                    add_shard, out, e);
}

struct listed {
    const char *const *urls;
    unsigned count;
};

static int check_shard(void *ctx, struct sqlite3_stmt *row, struct err *e)
{
    const struct listed *listed = ctx;
    unsigned number = (unsigned)sqlite3_column_int(row, 0);
    struct slice url = db_column(row, 1);

    for (unsigned i = 1; i <= listed->count; i++) {
        if (i != number && slice_eq(url, slice_cstr(listed->urls[i - 1]))) {
            return err_set(e, ERR_USAGE,
                           "shard %u (%.100s) is at position %u of the list. Shards cannot be "
                           "removed or reordered; add new ones at the end of clickhouse_shards",
                           number, listed->urls[i - 1], i);
        }
    }
    if (number > listed->count) {
        return err_set(e, ERR_USAGE,
                       "shard %u (%.*s) holds events, but clickhouse_shards does not list it. "
                       "Shards cannot be removed",
                       number, (int)MIN(url.len, 100), url.ptr);
    }
    return 0;
}

int shard_layout_check(struct sqlite3 *db, const char *const *urls, unsigned count, struct err *e)
{
    int64_t exists = 0; /* a standby's copy may be of an earlier release */
    int r = db_number(db, "SELECT 1 FROM sqlite_schema WHERE name = 'shards'", 0, &exists, e);

    if (r != 0 || exists == 0) {
        return r;
    }
    return sql_each(db, "SELECT number, url FROM shards WHERE used ORDER BY number DESC", NULL,
                    check_shard, &(struct listed){urls, count}, e);
}

int shard_layout_update(struct sqlite3 *db, const char *const *urls, unsigned count,
                        unsigned copied, struct err *e)
{
    struct shard_layout before;
    int r = shard_layout_read(db, &before, e);

    ensure(count <= SHARDS_MAX);
    r = r != 0 ? r
               : sql_run(db, "DELETE FROM shards WHERE number > ?1 AND NOT used",
                         SQL_ARGS(SQL_INT(count)), e);
    for (unsigned i = 1; r == 0 && i <= count; i++) {
        bool filled = before.count == 0 && i <= copied;

        r = sql_run(
            db,
            "INSERT INTO shards(number, url, first_event_id, used) VALUES(?1, ?2,"
            " iif(?3 OR ?1 = 1, 0, (SELECT value FROM meta WHERE name = 'next_event_id')), ?3)"
            " ON CONFLICT DO UPDATE SET url = ?2 WHERE NOT used",
            SQL_ARGS(SQL_INT(i), SQL_TEXT(slice_cstr(urls[i - 1])), SQL_INT(filled)), e);
    }
    return r;
}

int shard_layout_use(struct sqlite3 *db, unsigned shard, struct err *e)
{
    return sql_run(db, "UPDATE shards SET used = 1 WHERE number <= ?1 AND NOT used",
                   SQL_ARGS(SQL_INT(shard)), e);
}

int shard_layout_confirm(struct sqlite3 *db, const char *const *urls, unsigned count, struct err *e)
{
    int r = 0;

    for (unsigned i = 1; r == 0 && i <= count; i++) {
        r = sql_run(db, "UPDATE shards SET used = 1, url = ?2 WHERE number = ?1",
                    SQL_ARGS(SQL_INT(i), SQL_TEXT(slice_cstr(urls[i - 1]))), e);
    }
    return r;
}

int shard_layout_note_persons(struct sqlite3 *db, unsigned count, struct err *e)
{
    return sql_run(db, "REPLACE INTO meta(name, value) VALUES('persons_shards', ?1)",
                   SQL_ARGS(SQL_INT(count)), e);
}

bool shard_layout_has_persons(struct sqlite3 *db, unsigned count)
{
    int64_t filled = 0;

    return db_number(db, "SELECT value FROM meta WHERE name = 'persons_shards'", 0, &filled,
                     &(struct err){0}) == 0 &&
           filled == count;
}

int shard_layout_check_persons(struct sqlite3 *db, unsigned count, struct err *e)
{
    int64_t any = 0;
    int r = db_number(db, "SELECT 1 FROM person_ids LIMIT 1", 0, &any, e);

    if (r == 0 && any != 0 && !shard_layout_has_persons(db, count)) {
        return err_set(e, ERR_ENGINE_UNAVAILABLE,
                       "the persons are still being copied to a new shard; see tallyman status");
    }
    return r;
}

static void event_is_at(sqlite3_context *context, int count, sqlite3_value **args)
{
    struct shard_filter *filter = sqlite3_value_pointer(args[0], SHARD_FILTER);
    int64_t id = sqlite3_value_int64(args[1]);
    const void *text = sqlite3_value_blob(args[2]);
    struct slice distinct_id = slice_of(text, (size_t)sqlite3_value_bytes(args[2]));

    ensure(count == 4 && filter != NULL);
    filter->last_id = MAX(filter->last_id, id);
    uint64_t route = shard_route(id, distinct_id, sqlite3_value_int64(args[3]));
    sqlite3_result_int(context, shard_home(&filter->layout, id, route) == filter->shard);
}

int shard_layout_add_function(struct sqlite3 *db)
{
    return sqlite3_create_function(db, "event_is_at", 4, SQLITE_UTF8 | SQLITE_DIRECTONLY, NULL,
                                   event_is_at, NULL, NULL);
}
