/* The table event_retention. */
#include "store/projects/event_retention.h"

#include "os/os.h"
#include "store/projects/control.h"
#include "store/projects/project_deletion.h"
#include "store/projects/review.h"

/* In these fragments ?1 is today's midnight. */
#define DAY    "86400000"
#define CUTOFF "(?1 - days * " DAY ")"
/* An enum retention_hold. A cutoff that jumps by a month may come from a wrong clock. */
#define HOLD                                                             \
    "(CASE WHEN " PROJECT_IS_RESTORED("project") " AND NOT " REVIEW_HAS( \
        REVIEW_RETENTION, "project") " THEN 1 WHEN days > 0 AND " CUTOFF \
                                     " - expired_ms > 30 * " DAY " THEN 2 ELSE 0 END)"
#define MAY_DELETE PROJECT_IS_LIVE("project") " AND " HOLD " = 0"

/* The first two terms let ClickHouse use the primary key and skip partitions. */
#define CONDITION(cutoff, rows)                                                              \
    "SELECT printf('project IN (%s) AND received_at < fromUnixTimestamp64Milli(toInt64(%d))" \
    " AND toUnixTimestamp64Milli(received_at) < transform(toString(project), [%s], [%s],"    \
    " toInt64(0))', names, latest, names, cutoffs) FROM (SELECT group_concat(quote(name))"   \
    " names, group_concat(" cutoff ") cutoffs, max(" cutoff ") latest FROM event_retention"  \
    " CROSS JOIN projects p ON p.id = project WHERE " cutoff " > 0 AND " rows ")"            \
    " WHERE names IS NOT NULL"

/* The stored size of these projects is about to change. */
#define REQUEST_MEASUREMENT                                           \
    "UPDATE project_limits SET measure_request = measure_request + 1" \
    " WHERE stored_bytes_max > 0 AND project IN "

int64_t event_retention_cutoff(int64_t days)
{
    return ((int64_t)os_clock_real_ms() / RETENTION_DAY_MS - days) * RETENTION_DAY_MS;
}

#define TODAY SQL_INT(event_retention_cutoff(0))

struct visit {
    event_retention_fn *fn;
    void *ctx;
};

static int visit_row(void *ctx, struct sqlite3_stmt *row, struct err *e)
{
    const struct visit *v = ctx;
    const struct event_retention retention = {.project = sqlite3_column_int64(row, 0),
                                              .name = db_column(row, 1),
                                              .days = sqlite3_column_int64(row, 2),
                                              .deleting_ms = sqlite3_column_int64(row, 3),
                                              .hold =
                                                  (enum retention_hold)sqlite3_column_int(row, 4)};

    (void)e;
    v->fn(v->ctx, &retention);
    return 0;
}

int event_retention_each(struct sqlite3 *db, int64_t project, event_retention_fn *fn, void *ctx,
                         struct err *e)
{
    return sql_each(db,
                    "SELECT project, p.name, days, deleting_ms, " HOLD " FROM event_retention"
                    " CROSS JOIN projects p ON p.id = project WHERE ?2 IN (0, project)"
                    " AND (days > 0 OR deleting_ms > 0) AND " PROJECT_IS_LIVE("project"),
                    SQL_ARGS(TODAY, SQL_INT(project)), visit_row, &(struct visit){fn, ctx}, e);
}

static int put_row(void *sql, struct sqlite3_stmt *row, struct err *e)
{
    buf_put_slice(sql, db_column(row, 0));
    return ((struct buf *)sql)->failed ? err_set(e, ERR_NO_MEMORY, "out of memory") : 0;
}

int event_retention_put_deleting(struct sqlite3 *db, struct buf *sql, struct err *e)
{
    return sql_each(db, CONDITION("deleting_ms", MAY_DELETE), SQL_ARGS(TODAY), put_row, sql, e);
}

int event_retention_set(struct store *s, int64_t project, int64_t days, int64_t cutoff_ms,
                        struct err *e)
{
    struct sqlite3 *db = store_db(s);
    int64_t others = 0;
    int r = control_check_project(s, project, e);

    r = r != 0 ? r
               : sql_numbers(db, "SELECT count(*) FROM event_retention WHERE project != ?1",
                             SQL_ARGS(SQL_INT(project)), &others, e);
    if (r == 0 && others >= RETENTION_PROJECTS_MAX) {
        return err_set(e, ERR_CONFLICT, "at most %d projects can ever have had an event retention",
                       RETENTION_PROJECTS_MAX);
    }
    r = r != 0 ? r
               : sql_run(db,
                         "INSERT INTO event_retention VALUES(?1, ?2, ?3, ?3) ON CONFLICT DO UPDATE"
                         " SET days = ?2, deleting_ms = max(deleting_ms, ?3),"
                         " expired_ms = max(expired_ms, ?3)",
                         SQL_ARGS(SQL_INT(project), SQL_INT(days), SQL_INT(cutoff_ms)), e);
    r = r != 0 ? r : sql_run(db, REQUEST_MEASUREMENT "(?1)", SQL_ARGS(SQL_INT(project)), e);
    return r != 0
               ? r
               : sql_run(db, "REPLACE INTO meta VALUES('review_" REVIEW_RETENTION "_' || ?1, ?1)",
                         SQL_ARGS(SQL_INT(project)), e);
}

int event_retention_clear(struct store *s, int64_t project, struct err *e)
{
    return sql_run(store_db(s),
                   "UPDATE event_retention SET days = 0, deleting_ms = iif(" HOLD
                   " = 0, deleting_ms, 0) WHERE project = ?2",
                   SQL_ARGS(TODAY, SQL_INT(project)), e);
}

int event_retention_begin(struct store *s, int64_t step_days, struct err *e)
{
#define DUE      "days > 0 AND deleting_ms = 0 AND " MAY_DELETE
#define ADVANCES CUTOFF " >= expired_ms + ?2 * " DAY
    const struct sql_arg *args = SQL_ARGS(TODAY, SQL_INT(step_days));
    int r = sql_run(store_db(s),
                    REQUEST_MEASUREMENT "(SELECT project FROM event_retention WHERE " DUE
                                        " AND " ADVANCES ")",
                    args, e);

    return r != 0 ? r
                  : sql_run(store_db(s),
                            "UPDATE event_retention SET deleting_ms = iif(" ADVANCES ", " CUTOFF
                            ", min(expired_ms, " CUTOFF ")), expired_ms = iif(" ADVANCES ", " CUTOFF
                            ", expired_ms) WHERE " DUE,
                            args, e);
}

int event_retention_finish(struct store *s, struct slice condition, struct err *e)
{
    struct buf current = {0};
    int r = event_retention_put_deleting(store_db(s), &current, e);

    if (r == 0 && slice_eq(buf_slice(&current), condition)) {
        r = sql_run(store_db(s), "UPDATE event_retention SET deleting_ms = 0 WHERE " MAY_DELETE,
                    SQL_ARGS(TODAY), e);
    }
    buf_free(&current);
    return r;
}
