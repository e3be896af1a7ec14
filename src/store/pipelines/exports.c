/* Reads and writes export runs. The bucket keeps every manifest, so only recent rows stay here. */
#include "store/pipelines/exports.h"

#include "base/timefmt.h"
#include "os/os.h"
#include "store/internal.h"
#include "store/restore/review.h"

#define RUNS_KEPT 1000
#define COLUMNS                                                                           \
    "pipeline, start_ms, end_ms, previous_mark, mark, revision, marked_ms, published_ms," \
    " row_count, bytes, file_count, last_uuid, files, manifest"

struct loading {
    struct arena *arena;
    struct export_run *out;
};

static int read_run(void *ctx, struct sqlite3_stmt *row, struct err *e)
{
    struct loading *loading = ctx;
    struct export_run *w = loading->out;
    int64_t *const numbers[] = {&w->pipeline, &w->start_ms, &w->end_ms,    &w->previous_mark,
                                &w->mark,     &w->revision, &w->marked_ms, &w->published_ms,
                                &w->rows,     &w->bytes,    &w->file_count};
    int column = 0;

    for (size_t i = 0; i < sizeof numbers / sizeof *numbers; i++) {
        *numbers[i] = sqlite3_column_int64(row, column++);
    }
    int r = sql_column_copy(row, column, loading->arena, &w->last_uuid, e);
    r = r != 0 ? r : sql_column_copy(row, column + 1, loading->arena, &w->files, e);
    return r != 0 ? r : sql_column_copy(row, column + 2, loading->arena, &w->manifest, e);
}

int export_run_latest(struct sqlite3 *db, int64_t pipeline, struct arena *arena,
                      struct export_run *out, struct err *e)
{
    *out = (struct export_run){0};
    return sql_each(
        db, "SELECT " COLUMNS " FROM export_runs WHERE pipeline = ?1 ORDER BY end_ms DESC LIMIT 1",
        SQL_ARGS(SQL_INT(pipeline)), read_run, &(struct loading){arena, out}, e);
}

int export_run_obstacle(struct sqlite3 *db, int64_t project, const struct export_run *run,
                        const char **out, struct err *e)
{
    static const char *const names[] = {NULL, "quarantined_events", "queued_events",
                                        "pending_mutations"};
    int64_t index = 0;
    /* One statement, because events move between the queue and quarantine. */
    int r = sql_numbers(
        db,
        "SELECT CASE WHEN EXISTS"
        "(SELECT 1 FROM delivery_quarantine WHERE project = ?1 AND event_id <= ?2) THEN 1"
        " WHEN EXISTS(SELECT 1 FROM delivery_ready WHERE project = ?1 AND id <= ?2) THEN 2"
        " WHEN EXISTS(SELECT 1 FROM mutation_outbox WHERE project = ?1 AND revision <= ?3) THEN 3"
        " ELSE 0 END",
        SQL_ARGS(SQL_INT(project), SQL_INT(run->mark), SQL_INT(run->revision)), &index, e);

    *out = names[index];
    return r;
}

int export_run_reopen(void *run, struct store *s, struct err *e)
{
    struct export_run *w = run;
    int r =
        db_number(s->db, "SELECT value FROM meta WHERE name = 'last_revision'", 0, &w->revision, e);

    return r != 0 ? r : export_run_save(w, s, e);
}

int export_run_close(void *run, struct store *s, struct err *e)
{
    struct export_run *w = run;
    int64_t now_ms = (int64_t)os_clock_real_ms();

    /* Any mark taken after the window's end will do, so a backlog waits for delivery only once.
     * A mark from the future was taken with a wrong clock, and would hold back all newer events. */
    if (w->marked_ms < w->end_ms || w->marked_ms > now_ms) {
        w->mark = s->next_id - 1;
        w->marked_ms = now_ms;
    }
    return export_run_reopen(w, s, e);
}

static int advance_cursor(const struct export_run *w, struct store *s, struct err *e)
{
    char cursor[TIMEFMT_MS_LEN + 1];
    int64_t oldest_ms = w->end_ms - RUNS_KEPT * (w->end_ms - w->start_ms);

    timefmt_ms(cursor, (uint64_t)w->end_ms);
    if (s->next_id <= w->mark) {
        s->next_id = w->mark + 1; /* an adopted mark comes from another instance */
    }
    int r = sql_run(s->db, "UPDATE pipelines SET cursor = ?2 WHERE id = ?1",
                    SQL_ARGS(SQL_INT(w->pipeline), SQL_CSTR(cursor)), e);
    return r != 0 ? r
                  : sql_run(s->db, "DELETE FROM export_runs WHERE pipeline = ?1 AND end_ms <= ?2",
                            SQL_ARGS(SQL_INT(w->pipeline), SQL_INT(oldest_ms)), e);
}

int export_run_save(void *run, struct store *s, struct err *e)
{
    struct export_run w = *(struct export_run *)run;

    if (w.published_ms != 0) {
        w.last_uuid = w.files = w.manifest = SLICE("");
    }
    int r =
        sql_run(s->db, "REPLACE INTO export_runs(" COLUMNS ") VALUES(?,?,?,?,?,?,?,?,?,?,?,?,?,?)",
                SQL_ARGS(SQL_INT(w.pipeline), SQL_INT(w.start_ms), SQL_INT(w.end_ms),
                         SQL_INT(w.previous_mark), SQL_INT(w.mark), SQL_INT(w.revision),
                         SQL_INT(w.marked_ms), SQL_INT(w.published_ms), SQL_INT(w.rows),
                         SQL_INT(w.bytes), SQL_INT(w.file_count), SQL_TEXT(w.last_uuid),
                         SQL_TEXT(w.files), SQL_TEXT(w.manifest)),
                e);
    return r == 0 && w.published_ms != 0 ? advance_cursor(&w, s, e) : r;
}

int exports_each_of_project(struct sqlite3 *db, int64_t project, sql_row_fn *fn, void *ctx,
                            struct err *e)
{
    // clang-format off
    static const char sql[] =
        "SELECT name, settings, held AND " EXPORT_NEEDS_REVIEW("?1", "x.id") ", unverified FROM"
        " (SELECT id, name, settings, true AS held, " EXPORT_IS_UNVERIFIED("id") " AS unverified"
        "  FROM deleted_exports WHERE project = ?1 UNION ALL SELECT id, name, settings,"
        "  paused = '" PAUSED_RESTORED "', " PIPELINE_IS_UNVERIFIED " FROM pipelines"
        "  WHERE project = ?1 AND kind = 's3') x ORDER BY id";
    // clang-format on

    return sql_each(db, sql, SQL_ARGS(SQL_INT(project)), fn, ctx, e);
}

int exports_abandon(struct sqlite3 *db, int64_t project, struct err *e)
{
    return sql_run(db, "DELETE FROM deleted_exports WHERE project = ?1", SQL_ARGS(SQL_INT(project)),
                   e);
}
