/* Capture adds each event to the stored size, so a measurement is needed only when a limit is set
 * or events have expired. It reads the delivered events that are older than the queue, adds the
 * queue, and keeps what capture has added meanwhile. */
#include "events/cleanup/stored_size.h"

#include "events/clickhouse/statement.h"
#include "events/schema/events_schema.h"
#include "store/projects/project_deletion.h"
#include "store/sql.h"

#define TIMEOUT_MS 3600000u

struct measurement {
    int64_t project, request;
    int64_t change; /* of stored_bytes */
    struct buf sql;
};

static int read_request(void *ctx, struct sqlite3_stmt *row, struct err *e)
{
    struct measurement *m = ctx;

    (void)e;
    m->project = sqlite3_column_int64(row, 0);
    m->request = sqlite3_column_int64(row, 1);
    m->change = sqlite3_column_int64(row, 2);
    buf_put_cstr(&m->sql, "SELECT sum(byteSize(uuid, timestamp, event, distinct_id, anonymous_id,"
                          " session_id, message_id, properties, context)) AS bytes"
                          " FROM " EVENTS_DATABASE "." EVENTS_TABLE " WHERE project = ");
    statement_put_string(&m->sql, db_column(row, 3));
    buf_printf(&m->sql,
               " AND is_deleted = 0 AND event_id < %lld"
               " SETTINGS final = 0, max_threads = 1, max_block_size = 8192",
               sqlite3_column_int64(row, 4));
    return 1;
}

static int save(void *ctx, struct store *s, struct err *e)
{
    const struct measurement *m = ctx;

    return sql_run(store_db(s),
                   "UPDATE project_limits SET stored_bytes = max(stored_bytes + ?3, 0),"
                   " measure_request = 0 WHERE project = ?1 AND measure_request = ?2",
                   SQL_ARGS(SQL_INT(m->project), SQL_INT(m->request), SQL_INT(m->change)), e);
}

int stored_size_measure_next(const struct clickhouse_options *target, struct worker *worker,
                             struct err *e)
{
    struct measurement m = {0};
    struct buf row = {0};
    struct sink_result result;
    const struct statement select = {
        .sql = &m.sql, .output = &row, .timeout_ms = TIMEOUT_MS, .cancel = worker_cancel(worker)};
    int r = sql_each(store_reader_db(worker_reader(worker)),
                     "SELECT l.project, measure_request, pending_bytes - stored_bytes,"
                     " (SELECT name FROM projects WHERE id = l.project),"
                     " ifnull((SELECT min(id) FROM delivery_ready WHERE project = l.project),"
                     " (SELECT value FROM meta WHERE name = 'next_event_id'))"
                     " FROM project_limits l CROSS JOIN project_counters USING (project)"
                     " WHERE measure_request != 0 AND l.project NOT IN (SELECT project FROM"
                     " event_retention WHERE deleting_ms > 0) AND " PROJECT_IS_LIVE("l.project"),
                     NULL, read_request, &m, e);

    if (r == 0 && m.project != 0 && !statement_run(target, &select, &result)) {
        r = err_set(e, ERR_ENGINE_UNAVAILABLE, "cannot measure a project's size: %s", result.text);
    } else if (r == 0 && m.project != 0) {
        m.change += statement_number(buf_slice(&row), "bytes");
        r = worker_commit(worker, save, &m, e);
    }
    buf_free(&m.sql);
    buf_free(&row);
    return r != 0 ? r : m.project != 0;
}
