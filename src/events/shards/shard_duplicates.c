/* A restored server has no receipts for the events after its backup. It looks UUIDs up in
 * ClickHouse, but accepts them while that fails. On one shard, the table then keeps one copy. Here,
 * the events since the restore are compared with those of all shards once they are delivered. The
 * meta value shards_compared is the last event ID that was. */
#include <stdio.h>

#include "events/cleanup/deleter.h"
#include "events/mutations/mutation_row.h"
#include "events/query_table/session_table.h"
#include "events/schema/events_schema.h"
#include "events/schema/sql_file.h"
#include "events/shards/shard_job.h"
#include "store/projects/control.h"
#include "store/restored.h"
#include "json/read.h"

SQL_FILE(shard_duplicates_sql, "src/events/shards/shard_duplicates.sql");

#define RANGE_EVENTS 500000

struct search {
    struct script *s;
    struct buf copies; /* the rows of the statement */
};

/* Appends the keys of the later copies on the script's shard. */
static int narrow(void *ctx, const char *table, struct buf *out, struct err *e)
{
    const struct search *search = ctx;
    size_t count = 0;

    for (struct slice rows = buf_slice(&search->copies), row; statement_next_row(&rows, &row);) {
        char project[PROJECT_NAME_MAX + 1];
        struct uuid uuid;

        if (statement_number(row, "shard") == search->s->target->shard &&
            json_member_text(row, SLICE("project"), project, sizeof project) &&
            mutation_row_uuid(row, &uuid)) {
            buf_put_cstr(out, count++ == 0 ? " AND (project, uuid) IN ((" : ", (");
            statement_put_string(out, slice_cstr(project));
            buf_put_cstr(out, ", ");
            statement_put_uuid(out, &uuid);
            buf_put_char(out, ')');
        }
    }
    buf_put_cstr(out, count != 0 ? ")" : " AND 0");
    (void)table;
    (void)e;
    return 0;
}

static int delete_copies(struct job *job, struct search *search, struct err *e)
{
    static const char *const tables[] = {EVENT_TABLES, NULL};
    struct buf condition = {0};

    job->clickhouse->use = USE_DELETE;
    buf_put_cstr(&condition, "is_deleted = 0");
    int r = deleter_run(
        job, &(struct deletion){tables, &condition, narrow, .ctx = search, .lowers_counts = true},
        e);
    buf_free(&condition);
    return r != 0 ? r : JOB_AGAIN;
}

/* The job of the sessions would also notice the deletion, but only in its next step. */
static int end_deletion(struct job *job, struct err *e)
{
    struct script *s = job->clickhouse;

    FOR_EACH_SHARD (s, !s->failed) {
        if (job->deleter->shard[nth].table != NULL) {
            session_table_clear(s);
        }
    }
    deleter_free(job->deleter);
    *job->deleter = (struct deleter){0};
    return script_error(s, "", e);
}

static int put_gap(void *sql, struct sqlite3_stmt *row, struct err *e)
{
    (void)e;
    buf_printf(sql, " OR event_id >= %lld AND event_id < %lld", sqlite3_column_int64(row, 0),
               sqlite3_column_int64(row, 1));
    return 0;
}

static int find_copies(struct job *job, int64_t after, int64_t through, struct search *search,
                       struct err *e)
{
    struct script *s = job->clickhouse;
    struct buf gaps = {0};
    char range[96];
    int r = store_each_gap(job->db, put_gap, &gaps, e);

    (void)snprintf(range, sizeof range, "event_id > %lld AND event_id <= %lld", (long long)after,
                   (long long)through);
    if (r == 0) {
        s->sql.failed = gaps.failed;
        sql_expand(&s->sql, "{{later copies}}",
                   &(struct sql_scope){
                       shard_duplicates_sql,
                       SQL_VALUES({"range", .sql = range}, {"or in a gap", .text = &gaps}), NULL});
        s->timeout_ms = SCRIPT_SLOW_MS;
        (void)script_send(s);
        s->timeout_ms = 0;
        script_take_output(s, &search->copies);
    }
    buf_free(&gaps);
    return r != 0 ? r : script_error(s, "cannot compare the shards after a restore: ", e);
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
    struct search search = {.s = job->clickhouse};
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
    r = find_copies(job, after, through, &search, e);
    if (r == 0 && search.copies.len != 0) {
        r = delete_copies(job, &search, e);
    } else if (r == 0) {
        r = end_deletion(job, e);
        r = r != 0 ? r : worker_commit(job->worker, save_position, &through, e);
    }
    buf_free(&search.copies);
    return r == 0 && more ? JOB_AGAIN : r;
}
