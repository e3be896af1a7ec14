/* Reads and writes rows of `pipelines`. A trigger removes the rows that depend on a deleted one. */
#include "store/pipelines/pipelines.h"

#include "os/os.h"
#include "store/restore/review.h"

#define SELECT_PIPELINE                                                                           \
    "SELECT l.id, project, version, l.created_ms, grant_key, source_key, attempts,"               \
    " failing_since_ms, next_attempt_ms, last_success_ms, l.name, p.name, kind, source, creator," \
    " settings, cursor, paused, error, label"                                                     \
    " FROM pipelines l JOIN projects p ON p.id = l.project"

struct loading {
    struct arena *arena;
    struct pipeline *out;
};

static int read_row(void *ctx, struct sqlite3_stmt *row, struct err *e)
{
    struct loading *loading = ctx;
    struct pipeline *p = loading->out;
    int64_t *const numbers[] = {&p->id,
                                &p->project,
                                &p->version,
                                &p->created_ms,
                                &p->grant_key,
                                &p->source_key,
                                &p->attempts,
                                &p->failing_since_ms,
                                &p->next_attempt_ms,
                                &p->last_success_ms};
    const char **const texts[] = {&p->name,    &p->project_name, &p->kind,   &p->source,
                                  &p->creator, &p->settings,     &p->cursor, &p->paused,
                                  &p->error,   &p->label};
    int column = 0;

    for (size_t i = 0; i < sizeof numbers / sizeof *numbers; i++) {
        *numbers[i] = sqlite3_column_int64(row, column++);
    }
    for (size_t i = 0; i < sizeof texts / sizeof *texts; i++) {
        *texts[i] = arena_copy(loading->arena, db_column(row, column++));
        if (*texts[i] == NULL) {
            return err_set(e, ERR_NO_MEMORY, "out of memory for a pipeline");
        }
    }
    return 0;
}

static int load(struct sqlite3 *db, const char *sql, const struct sql_arg *args,
                struct loading loading, struct err *e)
{
    *loading.out = (struct pipeline){0};
    int r = sql_each(db, sql, args, read_row, &loading, e);

    return r == 0 && loading.out->id == 0
               ? err_set(e, ERR_NOT_FOUND,
                         "there is no such pipeline; `tallyman pipeline list` shows the IDs")
               : r;
}

int pipeline_load(struct sqlite3 *db, int64_t id, struct arena *arena, struct pipeline *out,
                  struct err *e)
{
    return load(db, SELECT_PIPELINE " WHERE l.id = ?1", SQL_ARGS(SQL_INT(id)),
                (struct loading){arena, out}, e);
}

int pipeline_find(struct sqlite3 *db, int64_t project, struct slice name, struct arena *arena,
                  struct pipeline *out, struct err *e)
{
    return load(db, SELECT_PIPELINE " WHERE l.project = ?1 AND l.name = ?2",
                SQL_ARGS(SQL_INT(project), SQL_TEXT(name)), (struct loading){arena, out}, e);
}

int pipeline_insert(struct sqlite3 *db, struct pipeline *p, struct err *e)
{
    int64_t count[2] = {0};
    int r = sql_numbers(db, "SELECT sum(project = ?1), count(*) FROM pipelines",
                        SQL_ARGS(SQL_INT(p->project)), count, e);

    if (r != 0) {
        return r;
    }
    if (count[0] >= PIPELINES_PER_PROJECT_MAX || count[1] >= PIPELINES_MAX) {
        return err_set(e, ERR_CONFLICT, "a project can have %d pipelines, and a server %d",
                       PIPELINES_PER_PROJECT_MAX, PIPELINES_MAX);
    }
    return sql_numbers(db,
                       "INSERT INTO pipelines(project, name, kind, created_ms)"
                       " VALUES(?1, ?2, ?3, ?4) RETURNING id",
                       SQL_ARGS(SQL_INT(p->project), SQL_CSTR(p->name), SQL_CSTR(p->kind),
                                SQL_INT((int64_t)os_clock_real_ms())),
                       &p->id, e);
}

int pipeline_save(struct sqlite3 *db, const struct pipeline *p, struct err *e)
{
    return sql_run(db,
                   "UPDATE pipelines SET version = version + 1, source = ?2, settings = ?3,"
                   " cursor = ?4, paused = ?5, creator = ?6, grant_key = ?7, source_key = ?8,"
                   " attempts = 0, failing_since_ms = 0, next_attempt_ms = 0, label = ?9,"
                   " error = iif(?5 = '', '', error) WHERE id = ?1",
                   SQL_ARGS(SQL_INT(p->id), SQL_CSTR(p->source), SQL_CSTR(p->settings),
                            SQL_CSTR(p->cursor), SQL_CSTR(p->paused), SQL_CSTR(p->creator),
                            SQL_INT(p->grant_key), SQL_INT(p->source_key), SQL_CSTR(p->label)),
                   e);
}

int pipeline_save_health(struct sqlite3 *db, const struct pipeline *p, struct err *e)
{
    return sql_run(db,
                   "UPDATE pipelines SET paused = ?3, error = ?4, attempts = ?5,"
                   " failing_since_ms = ?6, next_attempt_ms = ?7, last_success_ms = ?8"
                   " WHERE id = ?1 AND version = ?2",
                   SQL_ARGS(SQL_INT(p->id), SQL_INT(p->version), SQL_CSTR(p->paused),
                            SQL_CSTR(p->error), SQL_INT(p->attempts), SQL_INT(p->failing_since_ms),
                            SQL_INT(p->next_attempt_ms), SQL_INT(p->last_success_ms)),
                   e);
}

int pipeline_delete(struct sqlite3 *db, int64_t id, struct err *e)
{
    int r = review_carry_exports(db, 0, id, e);

    return r != 0 ? r
                  : sql_run(db, "DELETE FROM pipelines WHERE id = ?1", SQL_ARGS(SQL_INT(id)), e);
}
