/* Takes each undone import through its steps (store/queue/imports.h), and commits after each one.
 * A crash repeats the step.
 *
 * The UUIDs are freed last. So no corrected row is accepted while ClickHouse has the wrong one, and
 * the search for second copies never has to choose between the two. */
#include "base/log.h"
#include "base/problem.h"
#include "events/cleanup/deleter.h"
#include "events/clickhouse/reconcile_request.h"
#include "events/table/query_table_internal.h"
#include "events/table/sessions/session_table.h"
#include "events/table/sessions/working_set.h"
#include "events/table/visits/visit_table.h"
#include "jobs/jobs.h"
#include "jobs/senders.h"
#include "os/file.h"
#include "store/queue/imports.h"

constexpr uint64_t HELD_MS = 1000;

static const struct problem_kind failing = {
    .code = "deletion_failing",
    .title = "An import cannot be undone",
    .remedy = "Fix the cause that the detail names. The user of an external ClickHouse needs "
              "`ALTER DELETE`. The server retries."};

struct task {
    struct job *job;
    struct imports_undo undo;
    int (*change)(struct store *s, struct imports_undo *u, struct err *e);
    const char *error;
};

static int run_change(void *ctx, struct store *s, struct err *e)
{
    struct task *t = ctx;

    return atomic_load(worker_cancel(t->job->worker))
               ? err_set(e, ERR_NOT_READY, "the server is stopping")
               : t->change(s, &t->undo, e);
}

static int commit(struct task *t, typeof(t->change) change, struct err *e)
{
    t->change = change;
    return worker_commit(t->job->worker, run_change, t, e);
}

static int clear_queue(struct task *t, struct err *e)
{
    int r = commit(t, imports_clear_queue, e);

    return r != 0 ? r : senders_await(t->job, e);
}

static bool has_never_used_clickhouse(const struct task *t)
{
    const struct job_env *env = t->job->env;

    return env->clickhouse == nullptr && !t->undo.has_delivered &&
           os_is_missing(env->data, "clickhouse-identity") &&
           os_is_missing(env->data, "engine/data");
}

static int delete_events(struct task *t, struct err *e)
{
    static const char *const tables[] = {EVENT_TABLES, nullptr};
    struct buf condition = {};
    const struct deletion deletion = {
        {REMOVAL_IMPORT, t->undo.id}, tables, .condition = &condition};
    int r;

    do {
        r = imports_put_rows(t->job->db, t->undo.id, &t->undo.deleted_through, &condition, e);
        r = r != 0 || condition.len == 0 ? r : deleter_run(t->job, &deletion, e);
        r = r != 0 || condition.len == 0 ? r : commit(t, imports_save_progress, e);
    } while (r == 0 && condition.len != 0);
    buf_free(&condition);
    return r;
}

static int clear_clickhouse(struct task *t, struct err *e)
{
    struct buf hours = {};

    if (has_never_used_clickhouse(t)) {
        return 0;
    }
    int r = script_may(t->job->clickhouse, USE_DELETE) ? delete_events(t, e) : JOB_AGAIN;
    buf_put_cstr(&hours, "(0");
    r = r != 0 ? r : imports_put_hours(t->job->db, t->undo.id, &hours, e);
    buf_put_char(&hours, ')');
    r = r != 0 ? r : session_table_repair(t->job, &hours, true, e);
    buf_free(&hours);
    if (r == 0) {
        visit_table_invalidate(slice_cstr(t->undo.project_name));
    }
    return r != 0 ? r : working_set_drop(t->job->clickhouse, t->undo.project_name, e);
}

static int run_step(struct task *t, struct err *e)
{
    switch (t->undo.step) {
    case IMPORTS_QUEUE:
        return clear_queue(t, e);
    case IMPORTS_ROWS:
    case IMPORTS_RETURNED:
        return clear_clickhouse(t, e);
    case IMPORTS_RECEIPTS:
        return commit(t, imports_clear_receipts, e);
    case IMPORTS_KEPT:
    case IMPORTS_UNDONE:
    default:
        return err_set(e, ERR_CORRUPT, "its state is damaged; run `tallyman verify`");
    }
}

static int advance(struct task *t, struct err *e)
{
    bool is_last = t->undo.step == IMPORTS_RECEIPTS || t->undo.step == IMPORTS_RETURNED;

    /* A check that began earlier may have counted the rows, and must go on expecting their loss. */
    duplicates_deletions += 2;
    int r = commit(t, imports_advance, e);
    if (r == 0 && is_last) {
        log_line(LOG_INFO, "imports", "import %lld of project %s is undone", (long long)t->undo.id,
                 t->undo.project_name);
        reconcile_soon(RECONCILE_CHANGES);
    }
    return r;
}

static int save_error(void *ctx, struct store *s, struct err *e)
{
    const struct task *t = ctx;

    return imports_note_error(s, t->undo.id, t->error, e);
}

/* What the project may know of why the undo waits. ClickHouse's errors can name paths and URLs. */
static const char *describe(const struct task *t, int result, const struct err *e)
{
    enum hold hold = t->job->clickhouse->hold;

    if (hold != HOLD_NONE) {
        return hold_ends_by_itself(hold) ? "" : hold_text(hold);
    }
    if (result == ERR_CONFLICT) {
        return e->text;
    }
    return result < 0 && result != ERR_NOT_READY ? "a step has failed; see `tallyman status`" : "";
}

static int continue_undo(struct job *job, struct err *e)
{
    struct task t = {.job = job};
    struct err cause = {};
    int r = imports_next_unfinished(job->db, &t.undo, e);

    if (r != 0 || t.undo.id == 0) {
        return r;
    }
    r = run_step(&t, &cause);
    r = r != 0 ? r : advance(&t, &cause);
    if (r == 0) {
        return JOB_AGAIN;
    }
    t.error = describe(&t, r, &cause);
    if (worker_commit(job->worker, save_error, &t, e) != 0 && r > 0) {
        return e->code;
    }
    if (job->clickhouse->hold != HOLD_NONE) {
        return job_waits(job, HELD_MS, hold_text(job->clickhouse->hold));
    }
    return r > 0 ? r
                 : err_set(e, r, "import %lld of project %s is not undone yet: %.200s",
                           (long long)t.undo.id, t.undo.project_name, cause.text);
}

int import_undo_step(struct job *job, struct err *e)
{
    int r = continue_undo(job, e);

    if (r >= 0) {
        problem_clear(&failing, nullptr);
    } else if (r != ERR_NOT_READY && !job->clickhouse->unreachable) { /* delivery reports that */
        problem_raise(&failing, "", "%s", e->text);
    }
    return r;
}
