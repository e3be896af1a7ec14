/* The table event_retention. */
#include "store/projects/event_retention.h"

#include "os/os.h"
#include "store/pipelines/unsent.h"
#include "store/projects/control.h"
#include "store/projects/project_deletion.h"
#include "store/restore/review.h"

// clang-format off
/* In these fragments ?1 is the present time. */
#define DAY    "86400000"
#define NO_ID  "9223372036854775807"
#define CUTOFF "((?1 / " DAY " - days) * " DAY ")"
/* A long stop looks the same as a clock that is ahead. */
#define SKIPS_A_MONTH "(days > 0 AND " CUTOFF " - expired_ms > 30 * " DAY ")"
#define HAS_JUMPED    "(days > 0 AND ?1 - trusted_ms > 2 * " DAY ")"
/* An enum retention_hold. */
#define HOLD                                                                                      \
    "(CASE WHEN " PROJECT_IS_RESTORED("project")                                                  \
    " AND NOT " REVIEW_HAS(REVIEW_RETENTION, "project") " THEN 1"                                 \
    " WHEN " SKIPS_A_MONTH " THEN 2 WHEN " HAS_JUMPED " THEN 3 ELSE 0 END)"
#define MAY_DELETE PROJECT_IS_LIVE("project") " AND " HOLD " = 0"

/* Lowers a cutoff to the first day that an export of the project r.project needs. */
#define EXPORTED(cutoff)                                                                          \
    "min(" cutoff ", ifnull((SELECT min(" EXPORT_FIRST_DAY ") * " DAY " FROM pipelines t"         \
    " WHERE t.project = r.project AND t.kind = 's3'), " NO_ID "))"
#define AWAITS_EXPORT "(days > 0 AND " EXPORTED(CUTOFF) " < " CUTOFF ")"

/* The lowest ID of the project r.project on the days from the cutoff to today. */
#define NEXT_ID "(SELECT value FROM meta WHERE name = 'next_event_id')"
#define IS_KEPT(day, cutoff) day " BETWEEN " cutoff " / " DAY " AND r.trusted_ms / " DAY
#define FIRST_KEPT_ID(cutoff)                                                                     \
    "min(" NEXT_ID ", ifnull((SELECT min(min(first_id, ifnull(next_id, first_id)))"               \
    "  FROM delivered_days d WHERE d.project = r.project AND " IS_KEPT("day", cutoff) "), " NO_ID \
    "), ifnull((SELECT q.id FROM delivery_ready q CROSS JOIN events USING (id)"                   \
    "  WHERE q.project = r.project AND " IS_KEPT("received_ms / " DAY, cutoff)                    \
    "  ORDER BY q.id LIMIT 1), " NO_ID "))"

/* The first two terms let ClickHouse use the primary key and skip partitions. */
#define CONDITION(cutoff, rows, more)                                                             \
    "SELECT printf('project IN (%s) AND received_at < fromUnixTimestamp64Milli(toInt64(%d))"      \
    " AND toUnixTimestamp64Milli(received_at) < " BY_PROJECT more "',"                            \
    " names, latest, names, cutoffs, names, ids) FROM (SELECT group_concat(quote(name)) names,"   \
    " group_concat(" cutoff ") cutoffs, max(" cutoff ") latest, group_concat(below_id) ids"       \
    " FROM event_retention r CROSS JOIN projects p ON p.id = project"                             \
    " WHERE " rows " AND " MAY_DELETE ") WHERE names IS NOT NULL"
#define BY_PROJECT "transform(toString(project), [%s], [%s], toUInt64(0))"
/* Tombstones stay, since they hold no event data and must still hide a copy that arrives later. */
#define OF_EVENTS " AND is_deleted = 0 AND event_id < " BY_PROJECT
// clang-format on

/* The stored size of these projects is about to change. */
#define REQUEST_MEASUREMENT                                           \
    "UPDATE project_limits SET measure_request = measure_request + 1" \
    " WHERE stored_bytes_max > 0 AND project IN "

int64_t event_retention_cutoff(int64_t days)
{
    return ((int64_t)os_clock_real_ms() / RETENTION_DAY_MS - days) * RETENTION_DAY_MS;
}

#define NOW SQL_INT((int64_t)os_clock_real_ms())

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
                                                  (enum retention_hold)sqlite3_column_int(row, 4),
                                              .awaits_export = sqlite3_column_int(row, 5),
                                              .is_partial = sqlite3_column_int(row, 6)};

    (void)e;
    v->fn(v->ctx, &retention);
    return 0;
}

int event_retention_each(struct sqlite3 *db, int64_t project, event_retention_fn *fn, void *ctx,
                         struct err *e)
{
    return sql_each(db,
                    "SELECT project, p.name, days, deleting_ms, " HOLD ", " AWAITS_EXPORT ","
                    " days > 0 AND deleting_ms BETWEEN 1 AND min(expired_ms, " CUTOFF
                    ") - 1 FROM event_retention r"
                    " CROSS JOIN projects p ON p.id = project WHERE ?2 IN (0, project)"
                    " AND (days > 0 OR deleting_ms > 0) AND " PROJECT_IS_LIVE("project"),
                    SQL_ARGS(NOW, SQL_INT(project)), visit_row, &(struct visit){fn, ctx}, e);
}

static int put_row(void *sql, struct sqlite3_stmt *row, struct err *e)
{
    buf_put_slice(sql, db_column(row, 0));
    return ((struct buf *)sql)->failed ? err_set(e, ERR_NO_MEMORY, "out of memory") : 0;
}

int event_retention_put_deleting(struct sqlite3 *db, struct buf *sql, struct err *e)
{
    return sql_each(db, CONDITION("deleting_ms", "deleting_ms > 0", ""), SQL_ARGS(NOW), put_row,
                    sql, e);
}

int event_retention_put_events(struct sqlite3 *db, struct buf *sql, struct err *e)
{
    /* An export may have been created since the cutoff was committed. */
    return sql_each(db, CONDITION(EXPORTED("deleting_ms"), "deleting_ms > 0", OF_EVENTS),
                    SQL_ARGS(NOW), put_row, sql, e);
}

int event_retention_put_expired(struct sqlite3 *db, int64_t project, struct buf *sql, struct err *e)
{
#define NEXT_CUTOFF "max(deleting_ms, iif(days > 0, min(expired_ms, " CUTOFF "), 0))"
    return sql_each(db, CONDITION(EXPORTED(NEXT_CUTOFF), "project = ?2", OF_EVENTS),
                    SQL_ARGS(NOW, SQL_INT(project)), put_row, sql, e);
}

int event_retention_bound(struct sqlite3 *db, int64_t project, int64_t cutoff_ms, int64_t *below_id,
                          struct err *e)
{
    return sql_numbers(db,
                       "SELECT max(ifnull(below_id, 0), " FIRST_KEPT_ID(
                           "?3") ")"
                                 " FROM (SELECT ?1 AS trusted_ms, ?2 AS project) r"
                                 " LEFT JOIN event_retention USING (project)",
                       SQL_ARGS(NOW, SQL_INT(project), SQL_INT(cutoff_ms)), below_id, e);
}

int event_retention_each_pipeline(struct sqlite3 *db, int64_t project, int64_t cutoff_ms,
                                  const char *kind, sql_row_fn *fn, void *ctx, struct err *e)
{
    // clang-format off
    static const char sql[] =
        "SELECT name FROM pipelines t WHERE project = ?1 AND kind = ?3 AND iif(kind = 's3', "
        EXPORT_FIRST_DAY " < ?2, id IN (SELECT pipeline FROM ("
        WEBHOOK_DAYS(NO_ID, "w.project = ?1 AND day < ?2") "))) ORDER BY id";
    // clang-format on

    return sql_each(db, sql,
                    SQL_ARGS(SQL_INT(project), SQL_INT(cutoff_ms / RETENTION_DAY_MS),
                             SQL_TEXT(slice_cstr(kind))),
                    fn, ctx, e);
}

int event_retention_note_clock(struct store *s, int64_t ran_ms, struct err *e)
{
    static const char *const statements[] = {
        "UPDATE event_retention SET trusted_ms = max(trusted_ms, ?1), waited_ms = 0 WHERE "
        "NOT " HAS_JUMPED " OR waited_ms >= " DAY " AND NOT " SKIPS_A_MONTH,
        "INSERT INTO delivered_days(project, day, events, revisions, first_id, last_id,"
        " oldest_day, changed, next_id) SELECT project, ?1 / " DAY ", 0, 0, " NO_ID ", 0,"
        " ?1 / " DAY ", 0, " NEXT_ID " FROM event_retention WHERE days > 0 AND NOT " HAS_JUMPED
        " AND " PROJECT_IS_LIVE("project") " ON CONFLICT DO UPDATE SET next_id = excluded.next_id "
                                           "WHERE next_id IS NULL"};
    const struct sql_arg now = NOW;
    int r = sql_run(store_db(s),
                    "UPDATE event_retention SET waited_ms = waited_ms + ?2 WHERE " HAS_JUMPED,
                    SQL_ARGS(now, SQL_INT(ran_ms)), e);

    for (size_t i = 0; r == 0 && i < sizeof statements / sizeof *statements; i++) {
        r = sql_run(store_db(s), statements[i], SQL_ARGS(now), e);
    }
    return r;
}

int event_retention_set(struct store *s, int64_t project, int64_t days, int64_t cutoff_ms,
                        struct err *e)
{
    struct sqlite3 *db = store_db(s);
    int64_t others = 0, exported_ms = 0, below_id = 0;
    int r = control_check_project(s, project, e);

    r = r != 0 ? r
               : sql_numbers(db, "SELECT count(*) FROM event_retention WHERE project != ?1",
                             SQL_ARGS(SQL_INT(project)), &others, e);
    if (r == 0 && others >= RETENTION_PROJECTS_MAX) {
        return err_set(e, ERR_CONFLICT, "at most %d projects can ever have had an event retention",
                       RETENTION_PROJECTS_MAX);
    }
    r = r != 0 ? r
               : sql_numbers(db, "SELECT " EXPORTED("?2") " FROM (SELECT ?1 AS project) r",
                             SQL_ARGS(SQL_INT(project), SQL_INT(cutoff_ms)), &exported_ms, e);
    r = r != 0 ? r : event_retention_bound(db, project, exported_ms, &below_id, e);
    r = r != 0 ? r
               : sql_run(db,
                         "INSERT INTO event_retention VALUES(?1, ?2, ?6, ?3, ?4, ?5, 0)"
                         " ON CONFLICT DO UPDATE"
                         " SET days = ?2, deleting_ms = max(deleting_ms, ?6),"
                         " expired_ms = max(expired_ms, ?3), below_id = ?4, trusted_ms = ?5",
                         SQL_ARGS(SQL_INT(project), SQL_INT(days), SQL_INT(cutoff_ms),
                                  SQL_INT(below_id), NOW, SQL_INT(exported_ms)),
                         e);
    r = r != 0 ? r : event_retention_note_clock(s, 0, e);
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
                   SQL_ARGS(NOW, SQL_INT(project)), e);
}

int event_retention_begin(struct store *s, int64_t step_days, struct err *e)
{
    // clang-format off
#define DUE      "days > 0 AND " MAY_DELETE
#define ADVANCES CUTOFF " >= expired_ms + ?2 * " DAY
#define KEPT     FIRST_KEPT_ID(EXPORTED(CUTOFF))
    static const char *const statements[] = {
        REQUEST_MEASUREMENT "(SELECT project FROM event_retention r WHERE " DUE
        " AND (" ADVANCES " OR below_id < " KEPT "))",
        /* Where deletions are days apart, they do not follow an export's progress in between. */
        "UPDATE event_retention AS r SET below_id = max(below_id, " KEPT "),"
        " deleting_ms = max(deleting_ms, "
        EXPORTED("iif(" ADVANCES ", " CUTOFF ", min(expired_ms, " CUTOFF "))") "),"
        " expired_ms = iif(" ADVANCES ", " CUTOFF ", expired_ms)"
        " WHERE " DUE " AND (?2 = 1 OR " ADVANCES " OR NOT " AWAITS_EXPORT ")"};
    // clang-format on
    const struct sql_arg *args = SQL_ARGS(NOW, SQL_INT(step_days));
    int r = 0;

    for (size_t i = 0; r == 0 && i < sizeof statements / sizeof *statements; i++) {
        r = sql_run(store_db(s), statements[i], args, e);
    }
    return r;
}

int event_retention_finish(struct store *s, struct slice condition, struct err *e)
{
    struct buf current = {0};
    int r = event_retention_put_events(store_db(s), &current, e);

    if (r == 0 && slice_eq(buf_slice(&current), condition)) {
        r = sql_run(store_db(s), "UPDATE event_retention SET deleting_ms = 0 WHERE " MAY_DELETE,
                    SQL_ARGS(NOW), e);
    }
    buf_free(&current);
    return r;
}
