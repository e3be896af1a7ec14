/* Takes each deletion through the list `steps`, and commits a checkpoint after each one. A step
 * must be safe to repeat. A deletion that waits or fails does not delay the others. */
#include "jobs/project_cleanup.h"

#include <stdio.h>

#include "base/log.h"
#include "base/metrics.h"
#include "base/problem.h"
#include "events/cleanup/reused_names.h"
#include "events/clickhouse/foreign_rows.h"
#include "events/clickhouse/readers/readers.h"
#include "events/guard/guard.h"
#include "files/package/deleted_project.h"
#include "os/file.h"
#include "os/os.h"
#include "pipeline/export.h"
#include "store/disk_reserve.h"
#include "store/paused.h"
#include "store/projects/project_deletion.h"
#include "store/takeover.h"
#include "worker/worker.h"

#define IDLE_MS    60000u
#define POLL_MS    500u
#define NAP_MS     20
#define STEP_AGAIN 1 /* the step is waiting for something; poll it */

#define EVENTS_CHOICE ". --reviewed deletes its events there; --abandon-events leaves them"

static const struct problem_kind deletion_held = {
    .code = "deletion_needs_review",
    .title = "A project deletion is waiting for review",
    .remedy = "Check that no other server uses the project's data at the destinations that "
              "`tallyman project delete ID` lists. Repeat it with `--reviewed` to delete the data, "
              "or with `--abandon-events` and `--abandon-exports` to leave it."};

typedef int deletion_job_fn(struct store *s, struct project_deletion *d, struct err *e);

struct task {
    struct project_cleanup *cleanup;
    struct manage *m;
    struct worker *worker;
    struct project_deletion deletion;
    deletion_job_fn *job;
};

static int check_running(struct task *t, struct err *e)
{
    bool stopping = atomic_load(worker_cancel(t->worker));

    return stopping ? err_set(e, ERR_NOT_READY, "the server is stopping") : 0;
}

static int nap(struct task *t, struct err *e)
{
    (void)os_poll_in(-1, NAP_MS);
    return check_running(t, e);
}

static int run_job(void *ctx, struct store *s, struct err *e)
{
    struct task *t = ctx;
    int r = check_running(t, e);

    return r != 0 ? r : t->job(s, &t->deletion, e);
}

static int commit(struct task *t, deletion_job_fn *job, struct err *e)
{
    t->job = job;
    return worker_commit(t->worker, run_job, t, e);
}

/* ---- the steps ---- */

/* A node of a cluster has none, whatever the project's settings say. */
static bool has_files(const struct task *t)
{
    return t->deletion.has_files && t->m->uploads != NULL;
}

static int remove_uploads(struct task *t, struct err *e)
{
    const struct project_deletion *d = &t->deletion;

    return has_files(t) ? artifact_abandon_uploads(t->cleanup->tus, d->project, d->name, e) : 0;
}

static int clear_queue(struct task *t, struct err *e)
{
    return commit(t, project_deletion_clear_queue, e);
}

/* Waits until no thread holds anything that it read before the queue was cleared. */
static int wait_for_senders(struct task *t, struct err *e)
{
    /* Add every worker that sends a project's data here. */
    struct worker *const senders[] = {
        t->m->mutations,
        t->m->persons,
        t->m->erasures,
    };
    int r = 0;

    for (size_t i = 0; i < sizeof senders / sizeof(struct worker *); i++) {
        worker_fence(senders[i]);
        while (r == 0 && !worker_passed_fence(senders[i])) {
            r = nap(t, e);
        }
    }
    if (t->m->sink != NULL) {
        sink_fence(t->m->sink);
        while (r == 0 && !sink_passed_fence(t->m->sink)) {
            r = nap(t, e);
        }
    }
    worker_wake(t->m->expiry); /* it may have reported a problem of this project */
    t->cleanup->rows.quiet_since_ns = os_clock_mono_ns();
    return r;
}

/* Rows in ClickHouse are known only by the project's name, which another server may use too. */
static int check_rows_are_ours(struct task *t, struct err *e)
{
    const struct project_deletion *d = &t->deletion;
    const struct foreign_search search = {t->m->clickhouse,
                                          store_reader_db(worker_reader(t->worker)),
                                          worker_cancel(t->worker), d->project, d->name};
    int64_t foreign = 0;
    int r = foreign_rows_count(&search, &foreign, e);

    if (r == 0 && foreign != 0) {
        return err_set(e, ERR_REFUSED,
                       DELETION_HELD "ClickHouse has %lld rows with this ID from another server, "
                                     "or from after a restored backup" EVENTS_CHOICE,
                       (long long)foreign);
    }
    if (d->restored) {
        return err_set(e, ERR_REFUSED,
                       DELETION_HELD "it was restored from a backup, and the original server may "
                                     "use the same ClickHouse" EVENTS_CHOICE);
    }
    return r;
}

static int clear_clickhouse(struct task *t, struct err *e)
{
    const struct clickhouse_options *target = t->m->clickhouse;
    struct project_rows *rows = &t->cleanup->rows;
    const struct project_deletion *d = &t->deletion;
    /* While rows are being deleted, this step is only polling. */
    bool polling = rows->table != NULL && strcmp(rows->project, d->name) == 0;
    struct paused paused;

    /* An instance that has never had a ClickHouse must not wait for one. */
    if ((target == NULL || target->embedded) && !t->deletion.has_delivered &&
        os_is_missing(t->m->data, "engine/data") &&
        os_is_missing(t->m->data, "clickhouse-identity")) {
        return 0;
    }
    if (target == NULL) {
        return err_set(e, ERR_NOT_READY, "the engine is off and clickhouse_url is not set");
    }
    if (!target->embedded && d->abandons_events) {
        rows->table = polling ? NULL : rows->table;
        return 0;
    }
    if (!target->embedded && !d->reviewed && !polling && check_rows_are_ours(t, e) != 0) {
        return e->code;
    }
    paused_read(t->m->data, &paused);
    if (paused.on) {
        return err_set(e, ERR_NOT_READY, "delivery is paused; run `tallyman sinks resume`");
    }
    if (guard_is_recovering()) {
        return STEP_AGAIN;
    }
    if (!polling && reader_drop(t->m->query.readers, store_reader_db(worker_reader(t->worker)),
                                t->deletion.name, worker_cancel(t->worker), e) != 0) {
        return e->code;
    }
    int r = project_rows_delete(rows, target, t->deletion.name, worker_cancel(t->worker), e);
    if (r < 0 && clickhouse_is_starting(target)) {
        return STEP_AGAIN;
    }
    /* This comes last, so that both copies go after `tallyman clickhouse copy`. */
    if (r == 0 && target->embedded && d->has_delivered && !d->abandons_events &&
        !os_is_missing(t->m->data, "clickhouse-identity")) {
        return err_set(e, ERR_REFUSED,
                       DELETION_HELD "this server has used an external ClickHouse. Set "
                                     "clickhouse_url to delete the events there; "
                                     "--abandon-events leaves them");
    }
    return r;
}

/* A file may have been accepted just after the request's own check, so this checks again. */
static int detach_files(struct task *t, struct err *e)
{
    const char *name = t->deletion.name;
    int64_t cutoff;

    if (!has_files(t)) {
        return 0;
    }
    int r = deleted_project_check_delivered(t->m->data, t->m->uploads, name, &cutoff, e);
    r = r != 0 ? r : deleted_project_commit(t->m->data, name, cutoff, e);
    /* The files of a new project must be accepted after the cutoff. */
    while (r == 0 && (int64_t)(os_clock_real_ms() / 1000) == cutoff) {
        r = nap(t, e);
    }
    if (r == 0 && (int64_t)(os_clock_real_ms() / 1000) < cutoff) {
        return err_set(e, ERR_NOT_READY, "the clock is behind the project's newest file");
    }
    return r;
}

static int remove_exports(struct task *t, struct err *e)
{
    return export_purge(t->m->pipelines, t->worker, t->deletion.project, e);
}

static int clear_tables(struct task *t, struct err *e)
{
    return commit(t, project_deletion_clear_tables, e);
}

/* Add new steps here, before "tables", which removes the project's settings and frees its name.
 * A step returns 0 when it is done, STEP_AGAIN, or an error to show to the administrator. */
static const struct {
    const char *name;
    int (*run)(struct task *t, struct err *e);
} steps[] = {
    // clang-format off
    {DELETION_FIRST_STEP, remove_uploads},
    {"queue", clear_queue},
    {"senders", wait_for_senders},
    {"clickhouse", clear_clickhouse},
    {"files", detach_files},
    {"exports", remove_exports},
    {"tables", clear_tables},
    // clang-format on
};
#define STEP_COUNT  (sizeof steps / sizeof *steps)
#define LOCAL_STEPS 3 /* the first ones, which touch no destination */

/* A deposed node's late insert would outlive the deletion, and its late DELETE could hit a new
 * project of the same name. */
static int run_step(struct task *t, size_t i, struct err *e)
{
    if (i >= LOCAL_STEPS && takeover_unsettled_ms() > 0) {
        t->cleanup->rows.quiet_since_ns = os_clock_mono_ns();
        return STEP_AGAIN;
    }
    return steps[i].run(t, e);
}

/* ---- running them ---- */

static int checkpoint(struct task *t, const char *step, const char *error, struct err *e)
{
    struct project_deletion *d = &t->deletion;

    if (strcmp(d->step, step) == 0 && strncmp(d->error, error, sizeof d->error - 1) == 0) {
        return 0;
    }
    (void)snprintf(d->step, sizeof d->step, "%s", step);
    (void)snprintf(d->error, sizeof d->error, "%.*s", (int)sizeof d->error - 1, error);
    return commit(t, project_deletion_save, e);
}

static int advance(struct task *t, struct err *e)
{
    size_t i = STEP_COUNT - 1;

    while (i > 0 && strcmp(steps[i].name, t->deletion.step) != 0) {
        i--;
    }
    for (;;) {
        struct err unsaved = {0};
        int r = run_step(t, i, e);

        if (r == 0 && ++i == STEP_COUNT) {
            log_line(LOG_INFO, "deletions", "project %s is deleted", t->deletion.name);
            return 0;
        }
        if (checkpoint(t, steps[i].name, r < 0 ? e->text : "", &unsaved) != 0) {
            *e = unsaved;
            return e->code;
        }
        if (r != 0) {
            return r;
        }
    }
}

static uint64_t run_deletions(struct worker *worker, void *ctx)
{
    struct project_cleanup *cleanup = ctx;
    struct task t = {.cleanup = cleanup, .m = cleanup->m, .worker = worker};
    struct sqlite3 *db = store_reader_db(worker_reader(worker));
    struct err e = {0}, failure = {0};
    uint64_t pending = 0, wait_ms = IDLE_MS;
    bool polling = false;

    while (project_deletion_next(db, t.deletion.project, &t.deletion, &failure) == 0 &&
           t.deletion.project != 0) {
        /* A review can take days, and frees no space meanwhile. */
        if (!project_deletion_is_held(t.deletion.error)) {
            disk_reserve_release();
        }
        reused_names_forget(t.deletion.name);
        int r = advance(&t, &e);

        pending += r != 0;
        polling = polling || r == STEP_AGAIN;
        if (r < 0 && project_deletion_is_held(e.text)) {
            problem_raise(&deletion_held, t.deletion.name, "%s", e.text + strlen(DELETION_HELD));
            continue;
        }
        problem_clear(&deletion_held, t.deletion.name);
        if (r < 0) {
            err_set(&failure, r, "project %s: %.200s", t.deletion.name, e.text);
        }
    }
    if (!polling && t.m->clickhouse != NULL && !t.m->clickhouse->embedded &&
        reused_names_check(t.m->clickhouse, worker, &e) != 0 && failure.code == 0) {
        err_set(&failure, e.code, "cannot check the restored projects: %.200s", e.text);
    }
    metric_set(METRIC_PROJECT_DELETIONS, pending);
    if (failure.code != 0) {
        wait_ms = worker_failed(worker, failure.text);
    } else {
        worker_succeeded(worker);
    }
    return polling ? POLL_MS : wait_ms;
}

int project_cleanup_start(struct project_cleanup *c, struct manage *m, struct artifact *tus,
                          struct http_server *server, struct err *e)
{
    const struct worker_options options = {.name = "deletions",
                                           .data = m->data,
                                           .store = m->store,
                                           .server = server,
                                           .step = run_deletions,
                                           .ctx = c};

    *c = (struct project_cleanup){.m = m, .tus = tus, .rows.quiet_since_ns = os_clock_mono_ns()};
    return worker_start(&options, &m->cleanup, e);
}
