/* Runs a query of the view `sessions` on the session table where it can. The statement on the
 * events gives the same result, and is run after any failure but a limit. */
#include "api/query/api_query.h"
#include "events/query/session_sql.h"
#include "events/schema/views.h"
#include "events/table/sessions/session_table.h"

struct query_table *manage_query_table(const struct manage_query *q)
{
    return q->m->clickhouse != NULL ? q->m->clickhouse->query_table : NULL;
}

void manage_query_run_on_parts(struct manage_query *q, struct buf *sql)
{
    struct buf original = q->sql;

    q->sql = *sql;
    *sql = (struct buf){0};
    manage_query_execute(q);
    buf_free(&q->sql);
    q->sql = original;
    q->engine_ms = 0; /* it asks for no property columns */
    if (q->damaged) {
        session_table_suspect(manage_query_table(q));
    }
}

bool manage_query_stands(const struct manage_query *q, const struct session_source *source)
{
    return (q->code == 0 || q->code == ERR_QUERY_LIMIT) &&
           session_table_held(manage_query_table(q), source);
}

#define THAT_BEGAN(rows) "(SELECT * FROM (" rows ") WHERE {{may have begun then}})"

static bool run_on_sessions(struct manage_query *q)
{
    const struct session_period all = {q->project, SESSION_TIME_MIN, SESSION_TIME_MAX, NULL, 0,
                                       false};
    struct session_source source = {0};
    struct buf rest = {0}, condition = {0}, columns = {0}, starts = {0}, sql = {0};
    bool done = false;

    if (session_sql_split(buf_slice(&q->sql), &rest, &condition)) {
        session_table_read(manage_query_table(q), &all, &q->m->cancel, &source);
    }
    for (bool again = source.sql.len != 0; again;) {
        const struct sql_value *values = SQL_VALUES(
            {"source", .sql = source.sql.ptr}, {"condition", .text = &condition},
            {"rest", .text = &rest}, {"and is wanted", .sql = ""}, {"starts", .text = &starts},
            {"parts of the view",
             .sql = condition.len != 0 ? THAT_BEGAN("{{source}}") : "({{source}})"},
            {"times of parts",
             .sql = condition.len != 0 ? THAT_BEGAN("{{starts}}") : "({{starts}})"});

        columns.len = starts.len = 0;
        buf_put_cstr(&columns, "project, sender, anonymous_id, session_key, timed, began, ended, "
                               "began AS started_at");
        sql_expand(&starts, source.sql.ptr,
                   &(struct sql_scope){
                       NULL,
                       SQL_VALUES({"part columns", .text = &columns}, {"and is wanted", .sql = ""}),
                       &derived_from_column_view});
        sql_expand(&sql, "WITH sessions AS ({{sessions}}){{rest}}",
                   &(struct sql_scope){NULL, values, &derived_from_column_view});
        manage_query_run_on_parts(q, &sql);
        done = manage_query_stands(q, &source);
        again = !done && session_table_read_again(manage_query_table(q), &source);
    }
    buf_free(&source.sql);
    buf_free(&rest);
    buf_free(&condition);
    buf_free(&columns);
    buf_free(&starts);
    return done;
}

static void run_since(struct manage_query *q)
{
    const struct session_period period = {
        .project = q->project, .since_s = q->since_s, .until_s = SESSION_TIME_MAX};
    struct session_source source;
    struct buf sql = {0};

    session_table_read(manage_query_table(q), &period, &q->m->cancel, &source);
    buf_printf(&sql, WITH_DATED_LINKS ", toDate(%lld) AS earliest_day, ",
               (long long)source.earliest_day);
    buf_put_slice(&sql, buf_slice(&q->sql));
    buf_free(&source.sql);
    buf_free(&q->sql);
    q->sql = sql;
    manage_query_execute(q);
}

void manage_query_choose(struct manage_query *q)
{
    if (q->report != NULL) {
        manage_query_run_report(q);
    } else if (q->has_since) {
        run_since(q);
    } else if (!run_on_sessions(q)) {
        manage_query_execute(q);
    }
}
