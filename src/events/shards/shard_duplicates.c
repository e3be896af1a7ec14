/* A restored server has no receipts for the events after its backup. It looks UUIDs up in
 * ClickHouse, but accepts them while that fails. On one shard, the table then keeps one copy. Here,
 * the events since the restore are compared with those of all shards once they are delivered. The
 * meta value shards_compared is the last event ID that was. */
#include "events/shards/shard_job.h"
#include "events/table/query_table_internal.h"
#include "store/restore/restored.h"

SQL_FILE(shard_duplicates_sql, "src/events/shards/shard_duplicates.sql");

#define RANGE_EVENTS 500000

/* Returns JOB_AGAIN if it has deleted any copies. */
static int remove_copies(struct job *job, int64_t after, int64_t through, struct err *e)
{
    struct script *s = job->clickhouse;
    struct buf gaps = {0};
    const struct sql_value *values =
        SQL_VALUES({"after", .sql = NUMBER_TEXT(after)}, {"through", .sql = NUMBER_TEXT(through)},
                   {"or in a gap", .text = &gaps});

    if (store_put_gaps(job->db, &gaps, e) != 0) {
        script_fail(s, e->text);
    }
    sql_expand(&s->sql, "{{later copies}}",
               &(struct sql_scope){shard_duplicates_sql, values, NULL});
    s->timeout_ms = SCRIPT_SLOW_MS;
    s->output_bytes_max = (uint64_t)SHARDS_MAX << 19;
    bool found = duplicates_delete(s);
    buf_free(&gaps);
    return found && !s->failed ? JOB_AGAIN
                               : script_error(s, "cannot compare the shards after a restore: ", e);
}

static int save_position(void *through, struct store *s, struct err *e)
{
    return sql_run(store_db(s), "REPLACE INTO meta(name, value) VALUES('shards_compared', ?1)",
                   SQL_ARGS(SQL_INT(*(const int64_t *)through)), e);
}

int shard_duplicates_remove(struct job *job, struct err *e)
{
    enum { RESTORED, COMPARED, UNDELIVERED, COLUMNS };
    int64_t id[COLUMNS] = {0};
    int r = sql_numbers(job->db,
                        "SELECT (SELECT max(value) FROM meta WHERE name GLOB 'gap_*'),"
                        " (SELECT value FROM meta WHERE name = 'shards_compared'),"
                        " ifnull((SELECT id FROM events WHERE id NOT IN"
                        "  (SELECT event_id FROM delivery_quarantine) ORDER BY id LIMIT 1),"
                        " (SELECT value FROM meta WHERE name = 'next_event_id'))",
                        NULL, id, e);
    int64_t after = id[COMPARED] >= id[RESTORED] ? id[COMPARED] : id[RESTORED] - 1;

    if (r != 0 || id[RESTORED] == 0 || after + 1 >= id[UNDELIVERED]) {
        return r;
    }
    bool more = id[UNDELIVERED] - after > RANGE_EVENTS;
    int64_t through = more ? after + RANGE_EVENTS : id[UNDELIVERED] - 1;
    r = remove_copies(job, after, through, e);
    r = r != 0 ? r : worker_commit(job->worker, save_position, &through, e);
    return r == 0 && more ? JOB_AGAIN : r;
}
