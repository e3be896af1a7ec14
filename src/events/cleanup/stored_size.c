/* Capture adds each event to the stored size, so a measurement is needed only when a limit is set
 * or events have expired. It reads the delivered events that are older than the queue, adds the
 * queue, and keeps what capture has added meanwhile. */
#include "events/cleanup/cleanup.h"
#include "events/clickhouse/script.h"
#include "events/schema/events_schema.h"
#include "store/projects/project_deletion.h"
#include "store/sql.h"

struct measurement {
    int64_t project, request;
    int64_t change; /* of stored_bytes */
    struct script script;
};

static int read_request(void *ctx, struct sqlite3_stmt *row, struct err *e)
{
    struct measurement *m = ctx;

    (void)e;
    m->project = sqlite3_column_int64(row, 0);
    m->request = sqlite3_column_int64(row, 1);
    m->change = sqlite3_column_int64(row, 2);
    buf_printf(&m->script.sql,
               "SELECT sum(byteSize(uuid, timestamp, event, distinct_id, anonymous_id,"
               " session_id, message_id, properties, context)) AS bytes FROM " TABLE_NAME
               " WHERE project = %s AND is_deleted = 0 AND event_id < %lld"
               " SETTINGS final = 0, max_threads = 1, max_block_size = 8192",
               script_quote(&m->script, db_column(row, 3)), sqlite3_column_int64(row, 4));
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

int stored_size_measure_next(struct job *job, struct err *e)
{
    struct measurement m = {.script = {.target = job->clickhouse->target,
                                       .cancel = job->clickhouse->cancel,
                                       .use = USE_READ,
                                       .timeout_ms = SCRIPT_SLOW_MS}};
    int r = sql_each(job->db,
                     "SELECT l.project, measure_request, pending_bytes - stored_bytes,"
                     " (SELECT name FROM projects WHERE id = l.project),"
                     " ifnull((SELECT min(id) FROM delivery_ready WHERE project = l.project),"
                     " (SELECT value FROM meta WHERE name = 'next_event_id'))"
                     " FROM project_limits l CROSS JOIN project_counters USING (project)"
                     " WHERE measure_request != 0 AND l.project NOT IN (SELECT project FROM"
                     " event_retention WHERE deleting_ms > 0) AND " PROJECT_IS_LIVE("l.project"),
                     NULL, read_request, &m, e);

    if (r == 0 && m.project != 0 && script_send(&m.script)) {
        m.change += script_column(&m.script, "bytes");
        r = worker_commit(job->worker, save, &m, e);
    }
    r = r != 0 ? r : script_error(&m.script, "cannot measure a project's size: ", e);
    if (m.script.hold != HOLD_NONE) {
        job->clickhouse->hold = m.script.hold;
    }
    script_end(&m.script);
    return r != 0 || m.project == 0 ? r : JOB_AGAIN;
}
