/* Runs the statements of event_retention.sql, which begins with an example. */
#include "store/projects/event_retention.h"

#include "base/ensure.h"
#include "os/os.h"
#include "store/pipelines/unsent.h"
#include "store/projects/control.h"
#include "store/projects/project_deletion.h"
#include "store/restore/review.h"
#include "store/sql_parts.h"

SQL_FILE(event_retention_sql, "src/store/projects/event_retention.sql");

_Static_assert(RETENTION_NOT_HELD == 0 && RETENTION_HELD_RESTORED == 1 &&
                   RETENTION_HELD_CLOCK == 2 && RETENTION_HELD_FOR_A_DAY == 3,
               "as in `values`");

static const struct sql_value values[] = {
    {"not held", .sql = "0"},
    {"held after a restore", .sql = "1"},
    {"held for the clock", .sql = "2"},
    {"held for a day", .sql = "3"},
    {"is live", .sql = PROJECT_IS_LIVE("project")},
    {"is restored", .sql = PROJECT_IS_RESTORED("project")},
    {"is reviewed", .sql = REVIEW_HAS(REVIEW_RETENTION, "project")},
    {"decision", .sql = REVIEW_RETENTION},
    {"export's first day", .sql = EXPORT_FIRST_DAY},
    {"unsent webhook days",
     .sql = WEBHOOK_DAYS("{{no limit}}", "w.project = :project AND day < :cutoff_day")},
    {0},
};
static const struct sql_scope parts = {event_retention_sql, values, NULL};

int64_t event_retention_cutoff(int64_t days)
{
    return ((int64_t)os_clock_real_ms() / RETENTION_DAY_MS - days) * RETENTION_DAY_MS;
}

#define NOW NAMED_INT(":now", (int64_t)os_clock_real_ms())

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
    return sql_parts_each(db, &parts, "{{list}}", SQL_ARGS(NOW, NAMED_INT(":project", project)),
                          visit_row, &(struct visit){fn, ctx}, e);
}

static int put_row(void *sql, struct sqlite3_stmt *row, struct err *e)
{
    buf_put_slice(sql, db_column(row, 0));
    return ((struct buf *)sql)->failed ? err_set(e, ERR_NO_MEMORY, "out of memory") : 0;
}

int event_retention_put_deleting(struct sqlite3 *db, struct buf *sql, struct err *e)
{
    return sql_parts_each(db, &parts, "{{days being deleted}}", SQL_ARGS(NOW), put_row, sql, e);
}

int event_retention_put_events(struct sqlite3 *db, struct buf *sql, struct err *e)
{
    return sql_parts_each(db, &parts, "{{events being deleted}}", SQL_ARGS(NOW), put_row, sql, e);
}

int event_retention_put_expired(struct sqlite3 *db, int64_t project, struct buf *sql, struct err *e)
{
    return sql_parts_each(db, &parts, "{{expired events}}",
                          SQL_ARGS(NOW, NAMED_INT(":project", project)), put_row, sql, e);
}

int event_retention_bound(struct sqlite3 *db, int64_t project, int64_t cutoff_ms, int64_t *below_id,
                          struct err *e)
{
    const struct sql_scope scope = {NULL, SQL_VALUES({"kept from", .sql = ":cutoff"}), &parts};
    const struct sql_arg *args =
        SQL_ARGS(NOW, NAMED_INT(":project", project), NAMED_INT(":cutoff", cutoff_ms));

    return sql_parts_numbers(db, &scope, "{{bound}}", args, below_id, e);
}

int event_retention_each_pipeline(struct sqlite3 *db, int64_t project, int64_t cutoff_ms,
                                  const char *kind, sql_row_fn *fn, void *ctx, struct err *e)
{
    const struct sql_arg *args =
        SQL_ARGS(NAMED_INT(":project", project), NAMED_TEXT(":kind", slice_cstr(kind)),
                 NAMED_INT(":cutoff_day", cutoff_ms / RETENTION_DAY_MS));

    return sql_parts_each(db, &parts, "{{pipelines behind}}", args, fn, ctx, e);
}

int event_retention_note_clock(struct store *s, int64_t ran_ms, struct err *e)
{
    struct sqlite3 *db = store_db(s);
    const struct sql_arg now = NOW;

    ensure(ran_ms >= 0);
    int r = sql_parts_run(db, &parts, "{{count the wait}}",
                          SQL_ARGS(now, NAMED_INT(":ran_ms", ran_ms)), e);
    r = r != 0 ? r : sql_parts_run(db, &parts, "{{trust the clock}}", SQL_ARGS(now), e);
    return r != 0 ? r : sql_parts_run(db, &parts, "{{mark today}}", SQL_ARGS(now), e);
}

static int write_row(struct sqlite3 *db, int64_t project, int64_t days, int64_t cutoff_ms,
                     struct err *e)
{
    const struct sql_arg id = NAMED_INT(":project", project);
    const struct sql_arg cutoff = NAMED_INT(":cutoff", cutoff_ms);
    int64_t exported_ms = 0, first_kept_id = 0;
    int r =
        sql_parts_numbers(db, &parts, "{{exported cutoff}}", SQL_ARGS(id, cutoff), &exported_ms, e);

    r = r != 0 ? r : event_retention_bound(db, project, exported_ms, &first_kept_id, e);
    if (r != 0) {
        return r;
    }
    ensure(exported_ms <= cutoff_ms); /* an export can only hold a deletion back */
    return sql_parts_run(db, &parts, "{{set}}",
                         SQL_ARGS(id, cutoff, NOW, NAMED_INT(":days", days),
                                  NAMED_INT(":exported_cutoff", exported_ms),
                                  NAMED_INT(":first_kept_id", first_kept_id)),
                         e);
}

int event_retention_set(struct store *s, int64_t project, int64_t days, int64_t cutoff_ms,
                        struct err *e)
{
    struct sqlite3 *db = store_db(s);
    const struct sql_arg *id = SQL_ARGS(NAMED_INT(":project", project));
    int64_t others = 0;

    ensure(days > 0);
    ensure(cutoff_ms % RETENTION_DAY_MS == 0);
    int r = control_check_project(s, project, e);
    if (r == 0) {
        r = sql_numbers(db, "SELECT count(*) FROM event_retention WHERE project != :project", id,
                        &others, e);
    }
    if (r == 0 && others >= RETENTION_PROJECTS_MAX) {
        return err_set(e, ERR_CONFLICT, "at most %d projects can ever have had an event retention",
                       RETENTION_PROJECTS_MAX);
    }
    r = r != 0 ? r : write_row(db, project, days, cutoff_ms, e);
    r = r != 0 ? r : event_retention_note_clock(s, 0, e);
    r = r != 0 ? r : sql_parts_run(db, &parts, "{{request measurement of}} (:project)", id, e);
    return r != 0 ? r : sql_parts_run(db, &parts, "{{mark as reviewed}}", id, e);
}

int event_retention_clear(struct store *s, int64_t project, struct err *e)
{
    return sql_parts_run(store_db(s), &parts, "{{clear}}",
                         SQL_ARGS(NOW, NAMED_INT(":project", project)), e);
}

int event_retention_begin(struct store *s, int64_t step_days, struct err *e)
{
    const struct sql_scope scope = {
        NULL, SQL_VALUES({"kept from", .sql = "min({{cutoff}}, {{export limit}})"}), &parts};
    const struct sql_arg *args = SQL_ARGS(NOW, NAMED_INT(":step_days", step_days));

    ensure(step_days > 0);
    int r = sql_parts_run(store_db(s), &scope, "{{request measurements}}", args, e);
    return r != 0 ? r : sql_parts_run(store_db(s), &scope, "{{begin}}", args, e);
}

int event_retention_finish(struct store *s, struct slice condition, struct err *e)
{
    struct buf current = {0};
    int r = event_retention_put_events(store_db(s), &current, e);

    if (r == 0 && slice_eq(buf_slice(&current), condition)) {
        r = sql_parts_run(store_db(s), &parts, "{{finish}}", SQL_ARGS(NOW), e);
    }
    buf_free(&current);
    return r;
}
