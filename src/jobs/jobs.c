/* The table of background jobs, and the rules that hold for all of them. */
#include "jobs/jobs.h"

#include <stdlib.h>
#include <sys/param.h>

#include "api/checks/checks.h"
#include "api/reports/traffic_visits.h"
#include "base/ensure.h"
#include "events/cleanup/cleanup.h"
#include "events/cleanup/deleter.h"
#include "events/clickhouse/probe.h"
#include "events/clickhouse/readers/readers.h"
#include "events/ingest/capture.h"
#include "events/mutations/mutation_sender.h"
#include "events/parts/guard.h"
#include "events/persons/person_sender.h"
#include "events/reconcile/reconcile.h"
#include "events/shards/shard_job.h"
#include "events/table/query_table.h"
#include "events/table/sessions/working_set.h"
#include "os/os.h"
#include "pipeline/watch.h"
#include "store/mutations/user_erasure.h"

#define SECOND      UINT64_C(1000)
#define HOUR        (3600 * SECOND)
#define STARTING_MS UINT64_C(200)
#define NOT_SET     (WORKER_IDLE - 1)

#define SENDER  (JOB_SENDS | JOB_ON_DEMAND | JOB_CONNECTED)
#define AWAITED (JOB_AWAITED | JOB_ON_DEMAND)

enum condition { ALWAYS, CLICKHOUSE, EMBEDDED, SHARDS, READERS, RECEIPTS_MAX, RESTORED };

/* Puts their problems into the log even if nobody reads the status or the metrics. */
static int check_databases(struct job *job, struct err *e)
{
    (void)e;
    checks_stored(job->env->data);
    return 0;
}

static int keep_tables(struct job *job, struct err *e)
{
    int r = query_table_step(job, e);

    visit_table_tend(job->clickhouse);
    working_set_tend(job->clickhouse);
    return r;
}

/* An erasure frees space, and waits for its person's tombstone. So that must not wait for space. */
static int send_persons(struct job *job, struct err *e)
{
    const struct erasure_steps awaiting = {ERASURE_TOMBSTONES, ERASURE_TOMBSTONES};
    struct user_erasure erasure;
    int r = user_erasure_next(job->db, awaiting, 0, &erasure, e);

    if (erasure.id != 0) {
        job->clickhouse->use = USE_WRITE;
    }
    return r != 0 ? r : person_sender_step(job, e);
}

/* One that waits or fails does not delay the other. */
static int delete_projects_and_imports(struct job *job, struct err *e)
{
    struct err undo_error = {};
    int undo = import_undo_step(job, &undo_error);

    script_reset(job->clickhouse, false);
    int r = project_cleanup_step(job, e);
    if (r >= 0 && undo < 0) {
        *e = undo_error;
    }
    return r < 0 || undo == 0 ? r : undo;
}

static const struct job_kind {
    const char *name; /* of the thread, and in the log; up to 15 bytes */
    job_step_fn *step;
    enum condition condition;
    unsigned use; /* applies to each statement, unless the step declares that it does less */
    uint64_t interval_ms;
    unsigned flags;
} kinds[JOB_COUNT] = {
    // clang-format off
    [JOB_SHARDS] =
        {"shards", shard_job_step, SHARDS, USE_WRITE, 10 * SECOND, AWAITED | JOB_URGENT},
    [JOB_QUERY_TABLE] =
        {"query-table", keep_tables, CLICKHOUSE, USE_DELETE, 5 * SECOND,
         AWAITED | JOB_CONNECTED},
    [JOB_GUARD] =
        {"guard", guard_step, EMBEDDED, USE_WRITE, 2 * SECOND, AWAITED},
    [JOB_MUTATIONS] =
        {"mutations", mutation_sender_step, CLICKHOUSE, USE_WRITE, SECOND, SENDER},
    [JOB_PERSONS] =
        {"persons", send_persons, CLICKHOUSE, USE_WRITE | USE_LAST_SPACE, SECOND,
         SENDER | JOB_AWAITED},
    [JOB_RECONCILE] =
        {"reconcile", reconcile_step, CLICKHOUSE, USE_READ, 10 * SECOND, AWAITED | JOB_CONNECTED},
    [JOB_RETENTION] =
        {"retention", expiry_step, CLICKHOUSE, USE_DELETE, HOUR, AWAITED},
    [JOB_ENGINE_SPACE] =
        {"engine-space", engine_space_step, EMBEDDED, USE_READ, 30 * SECOND, 0},
    [JOB_READERS] =
        {"readers", readers_step, READERS, USE_WRITE, HOUR, AWAITED | JOB_URGENT},
    [JOB_RECEIPTS] =
        {"receipts", receipt_pruner_step, RECEIPTS_MAX, USE_READ, SECOND, 0},
    [JOB_RESTORED_UUIDS] =
        {"restored-uuids", gap_filter_step, RESTORED, USE_READ, WORKER_IDLE, AWAITED},
    [JOB_ERASURES] =
        {"erasures", user_erasures_step, ALWAYS, USE_DELETE, WORKER_IDLE,
         JOB_SENDS | JOB_ON_DEMAND},
    [JOB_ERASURE_PASSES] =
        {"erasure-passes", erasure_passes_step, ALWAYS, USE_DELETE, WORKER_IDLE,
         JOB_SENDS | JOB_ON_DEMAND},
    [JOB_DELETIONS] =
        {"deletions", delete_projects_and_imports, ALWAYS, USE_DELETE, 60 * SECOND, JOB_ON_DEMAND},
    [JOB_PIPELINE_WATCH] =
        {"pipeline-watch", pipeline_watch_step, ALWAYS, USE_READ, WORKER_IDLE, 0},
    [JOB_PROBE] =
        {"probe", probe_step, CLICKHOUSE, USE_READ, PROBE_INTERVAL_MS, JOB_CONNECTED},
    [JOB_CHECKS] =
        {"checks", check_databases, ALWAYS, USE_READ, CHECKS_STORED_INTERVAL_MS, 0},
    // clang-format on
};

static struct job_env environment;
static struct runner {
    struct worker *worker;
    struct job job;
    struct script script;
    struct deleter deleter;
} runners[JOB_COUNT];

/* A step that had to wait for ClickHouse has not failed. Returns the time until the next one. */
static uint64_t conclude(const struct job_kind *kind, struct job *job, int r, const struct err *e)
{
    enum hold hold = job->clickhouse->hold;
    uint64_t next_ms = job->next_ms;

    if (hold != HOLD_NONE) {
        (void)job_waits(job, 0, hold_text(hold));
        worker_succeeded(job->worker);
        return MIN(next_ms, hold == HOLD_STARTING ? STARTING_MS : SECOND);
    }
    if (r < 0) {
        uint64_t backoff_ms = worker_failed(job->worker, e->text);

        return MIN(next_ms, backoff_ms);
    }
    if (r != JOB_RETRY) {
        worker_succeeded(job->worker);
    }
    if (next_ms == NOT_SET) {
        return r == 0 ? kind->interval_ms : 0;
    }
    return next_ms;
}

static uint64_t run_step(struct worker *worker, void *ctx)
{
    struct runner *runner = ctx;
    enum job_id id = (enum job_id)(runner - runners);
    const struct job_kind *kind = &kinds[id];
    struct job *job = &runner->job;
    struct err e = {0};
    uint64_t began_ns = os_clock_mono_ns();

    job_note_begun(id);
    job->worker = worker;
    job->db = store_reader_db(worker_reader(worker));
    job->next_ms = NOT_SET;
    job->waiting[0] = '\0';
    job->done_ns = 0;
    runner->script.cancel = worker_cancel(worker);
    runner->script.use = kind->use;
    int r = kind->step(job, &e);
    uint64_t next_ms = conclude(kind, job, r, &e);
    script_reset(&runner->script, (kind->flags & JOB_CONNECTED) != 0);
    job_note_finished(id, MIN(began_ns, job_done_ns(job, r)), job->waiting);
    return next_ms;
}

static int start(enum job_id id, struct err *e)
{
    const struct job_kind *kind = &kinds[id];
    struct runner *runner = &runners[id];
    const struct worker_options options = {.name = kind->name,
                                           .data = environment.data,
                                           .store = environment.store,
                                           .server = environment.server,
                                           .step = run_step,
                                           .ctx = runner,
                                           .small_commits = (kind->flags & JOB_URGENT) != 0};

    ensure(kind->step != NULL);
    ensure(runner->worker == NULL);
    *runner = (struct runner){.job = {.name = kind->name,
                                      .env = &environment,
                                      .clickhouse = &runner->script,
                                      .deleter = &runner->deleter,
                                      .state = calloc(1, JOB_STATE_BYTES)},
                              .script = {.target = environment.clickhouse, .job = &runner->job}};
    if (runner->job.state == NULL) {
        return err_set(e, ERR_NO_MEMORY, "out of memory for the %s job", kind->name);
    }
    int r = worker_start(&options, &runner->worker, e);
    job_register(id, runner->worker, kind->name, kind->flags);
    return r;
}

int jobs_start(const struct job_env *env, struct err *e)
{
    const struct clickhouse_options *target = env->clickhouse;
    const bool holds[] = {[ALWAYS] = true,
                          [CLICKHOUSE] = target != NULL,
                          [EMBEDDED] = target != NULL && target->embedded,
                          [SHARDS] = spans_shards(target),
                          [READERS] = env->readers != NULL,
                          [RECEIPTS_MAX] = target != NULL && env->receipts_max > 0,
                          [RESTORED] = env->restored};
    int r = 0;

    environment = *env;
    for (enum job_id id = 0; r == 0 && id < JOB_COUNT; id++) {
        r = holds[kinds[id].condition] ? start(id, e) : 0;
    }
    return r != 0 ? r : visit_table_start(env, traffic_visits_rules, e);
}

void jobs_stop(void)
{
    visit_table_stop();
    for (int id = JOB_COUNT - 1; id >= 0; id--) {
        struct runner *runner = &runners[id];

        job_register((enum job_id)id, NULL, NULL, 0);
        worker_stop(runner->worker);
        script_end(&runner->script);
        deleter_free(&runner->deleter);
        buf_free(&runner->job.kept);
        free(runner->job.state);
        *runner = (struct runner){0};
    }
}
