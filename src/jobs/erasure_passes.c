/* Removes the bytes of the users that user_erasures.c has hidden. This has its own thread, because
 * a statement can take an hour.
 *
 * One pass runs at a time, for all of a project's erasures that were hidden when it began. Each
 * round takes it one step further. Every step is safe to repeat. An external ClickHouse keeps the
 * replaced parts for minutes, so erasures wait for that after their pass, at ERASURE_LIFETIME. */
#include <sys/param.h>

#include "base/ensure.h"
#include "base/log.h"
#include "events/cleanup/deleter.h"
#include "events/cleanup/erasure_purge.h"
#include "events/clickhouse/reconcile_request.h"
#include "jobs/database_scrub.h"
#include "jobs/erasure_common.h"
#include "jobs/jobs.h"
#include "os/os.h"
#include "store/disk_reserve.h"
#include "store/mutations/erasure_pass.h"

#define GATHER_NS            (30 * NS_PER_S) /* at most, for erasures that are still being hidden */
#define LIFETIME_POLL_MS_MAX 10000
#define SUBJECT              "physical pass"

static const struct erasure_steps in_passes = {ERASURE_ROWS, ERASURE_DATABASE};
static const struct erasure_steps after_passes = {ERASURE_LIFETIME, ERASURE_LIFETIME};

/* Zeros are a correct state at any step. */
struct passes {
    struct pass {
        struct erasure_pass members;
        struct erasure_purge purge;
        uint64_t gathering_since_ns;
        struct scrub_request scrub;
    } pass;
    unsigned rollbacks; /* of ClickHouse, which no purge so far has preceded */
    bool resumed;       /* every erasure at ERASURE_LIFETIME has had a scrub by this process */
    bool scrubbed_all;  /* the latest scrub left no page of SQLite's file alone */
};

struct task {
    struct job *job;
    struct passes *all;
    struct user_erasure x; /* it stands for the others in the status */
    struct obstacle obstacle;
    /* Arguments and results of commits. */
    struct erasure_steps steps;
    enum erasure_step to;
    int64_t replaced_s, count;
};

static int commit(struct task *t, worker_job_fn *change, struct err *e)
{
    disk_reserve_release();
    return worker_commit(t->job->worker, change, t, e);
}

/* ---- moving erasures ---- */

static int move_job(void *ctx, struct store *s, struct err *e)
{
    struct task *t = ctx;

    return erasure_pass_move(s, &t->all->pass.members, t->to, t->replaced_s, e);
}

static int move_pass(struct task *t, enum erasure_step to, struct err *e)
{
    t->to = to;
    int r = commit(t, move_job, e);
    t->all->pass.members.step = r == 0 ? to : t->all->pass.members.step;
    return r;
}

static int send_back_job(void *ctx, struct store *s, struct err *e)
{
    struct task *t = ctx;

    return erasure_pass_send_back(s, t->steps, t->to, e);
}

static int send_back(struct task *t, struct erasure_steps steps, enum erasure_step to,
                     struct err *e)
{
    struct user_erasure first;
    int r = user_erasure_next(t->job->db, steps, 0, &first, e);

    t->steps = steps;
    t->to = to;
    return r != 0 || first.id == 0 ? r : commit(t, send_back_job, e);
}

/* A ClickHouse that has gone back may have the rows again, and may lack the tombstones. */
static int undo_after_rollback(struct task *t, struct err *e)
{
    unsigned rollbacks = reconcile_rollbacks;
    bool in_pass = t->all->pass.members.project != 0;

    if (rollbacks == t->all->rollbacks) {
        return 0;
    }
    const struct erasure_steps purged = {in_pass ? ERASURE_ROWS : ERASURE_PARTS, ERASURE_LIFETIME};
    int r = send_back(t, purged, ERASURE_TOMBSTONES, e);
    if (r == 0) {
        t->all->rollbacks = rollbacks;
        t->all->pass = (struct pass){0};
        job_wake(JOB_ERASURES);
    }
    return r;
}

/* JOB_AGAIN if it has, which the next round acts on. */
static int check_for_rollback(struct task *t, struct err *e)
{
    int r = reconcile_now(RECONCILE_CHANGES, worker_cancel(t->job->worker), e);

    return r == 0 && reconcile_rollbacks != t->all->rollbacks ? JOB_AGAIN : r;
}

/* Finishes the erasures at a step: those of a project, or with 0 all, whose replaced_s is lower. */
static int finish_each(struct task *t, enum erasure_step step, int64_t project, int64_t below,
                       struct err *e)
{
    struct user_erasure x = {0};
    int r;

    while ((r = user_erasure_next(t->job->db, (struct erasure_steps){step, step}, x.id, &x, e)) ==
               0 &&
           x.id != 0) {
        if ((project == 0 || x.project == project) && x.replaced_s < below) {
            r = erasure_conclude(t->job, &x, t->all->scrubbed_all, e);
        }
        if (r != 0 && r != ERR_GONE) {
            break;
        }
    }
    return r;
}

/* ---- the steps of a pass ---- */

static int purge_rows(struct task *t, struct err *e)
{
    if (!sink_passed_fence(t->job->env->sink)) {
        return JOB_AGAIN;
    }
    int r = erasure_purge_rows(t->job, &t->all->pass.purge, &t->x, e);
    return r != 0 ? r : move_pass(t, ERASURE_PARTS, e);
}

static int await_parts(struct task *t, struct err *e)
{
    int r = erasure_purge_parts(t->job, &t->all->pass.purge, &t->replaced_s, e);

    r = r != 0 ? r : check_for_rollback(t, e);
    return r != 0 ? r : move_pass(t, ERASURE_FREE_PAGES, e);
}

static int begin_scrub(struct task *t, struct err *e)
{
    int r = database_scrub_await(t->job, &t->all->pass.scrub, e);

    return r < 0 ? r : move_pass(t, ERASURE_DATABASE, e);
}

/* After a restart or on another node, this begins a scrub of its own. */
static int scrub_database(struct task *t, struct err *e)
{
    struct pass *p = &t->all->pass;
    int r = database_scrub_await(t->job, &p->scrub, e);

    if (r != 0) {
        return r;
    }
    t->all->scrubbed_all = p->scrub.is_complete;
    r = finish_each(t, ERASURE_DATABASE, p->members.project, 1, e);
    r = r != 0 ? r : move_pass(t, ERASURE_LIFETIME, e);
    if (r == 0) {
        *p = (struct pass){0};
    }
    return r;
}

static int await_lifetime(struct task *t, struct err *e)
{
    int64_t oldest_s, due = 0;
    int r = erasure_oldest_replaced(t->job->clickhouse, &oldest_s, e);

    r = r != 0 ? r : erasure_pass_count_outlived(t->job->db, oldest_s, &due, e);
    if (r != 0 || due == 0) {
        return r != 0 ? r : JOB_AGAIN;
    }
    r = check_for_rollback(t, e);
    return r != 0 ? r : finish_each(t, ERASURE_LIFETIME, 0, oldest_s, e);
}

/* A step returns 0 after progress, JOB_AGAIN or an error. It does not begin while its use of
 * ClickHouse has a hold. */
static const struct {
    const char *name;
    int (*run)(struct task *t, struct err *e);
    unsigned use;
    uint64_t poll_ms;
} steps[] = {
    // clang-format off
    [ERASURE_ROWS]       = {"rows",           purge_rows,     USE_DELETE, ERASURE_SLOW_MS},
    [ERASURE_PARTS]      = {"replaced parts", await_parts,    USE_WRITE,  ERASURE_POLL_MS},
    [ERASURE_FREE_PAGES] = {"free pages",     begin_scrub,    USE_WRITE,  ERASURE_POLL_MS},
    [ERASURE_DATABASE]   = {"database",       scrub_database, USE_WRITE,  ERASURE_POLL_MS},
    [ERASURE_LIFETIME]   = {"replaced parts", await_lifetime, USE_READ,   ERASURE_SLOW_MS},
    // clang-format on
};

/* ---- choosing the next pass ---- */

static int begin_job(void *ctx, struct store *s, struct err *e)
{
    struct task *t = ctx;

    return erasure_pass_begin(s, t->x.project, &t->count, e);
}

/* For the project of t->x. JOB_AGAIN while more of its erasures are about to join. */
static int begin_pass(struct task *t, struct err *e)
{
    struct pass *p = &t->all->pass;
    int64_t coming = 0;
    int r = erasure_pass_count_coming(t->job->db, t->x.project, &coming, e);

    if (p->gathering_since_ns == 0) {
        p->gathering_since_ns = os_clock_mono_ns();
    }
    if (r == 0 && coming != 0 && os_clock_mono_ns() - p->gathering_since_ns < GATHER_NS) {
        return JOB_AGAIN;
    }
    r = r != 0 ? r : commit(t, begin_job, e);
    if (r != 0) {
        return r;
    }
    /* A batch that was selected before the deletions could insert an original after the purge. */
    sink_fence(t->job->env->sink);
    t->job->deleter->quiet_since_ns = 0;
    p->members = (struct erasure_pass){t->x.project, ERASURE_ROWS};
    log_line(LOG_INFO, "erasures", "a physical pass of project %s begins; erasures: %lld",
             t->x.project_name, (long long)t->count);
    return 0;
}

/* Reads a member of the pass into t->x, or else the erasure whose turn it is. */
static int find_turn(struct task *t, struct err *e)
{
    struct pass *p = &t->all->pass;

    if (p->members.project != 0) {
        int r = erasure_pass_leader(t->job->db, &p->members, &t->x, e);

        if (r != 0 || t->x.id != 0) {
            return r;
        }
        *p = (struct pass){0};
    }
    int r = user_erasure_next(t->job->db, in_passes, 0, &t->x, e);
    if (r == 0 && t->x.id == 0) {
        *p = (struct pass){0};
    } else if (r == 0 && t->x.step != ERASURE_ROWS) { /* an earlier process began it */
        p->members = (struct erasure_pass){t->x.project, t->x.step};
    }
    return r;
}

/* ---- a round ---- */

static int set_waiting_job(void *ctx, struct store *s, struct err *e)
{
    struct task *t = ctx;

    return erasure_pass_set_waiting(s, t->steps, t->obstacle.waiting, t->obstacle.blocked, e);
}

/* What is in the way of one pass is in the way of those that wait for their turn too. */
static int save_waiting(struct task *t, struct erasure_steps group, struct err *e)
{
    int64_t unaware = 0;
    int r = erasure_pass_count_unaware(t->job->db, group, t->obstacle.waiting, &unaware, e);

    t->steps = group;
    return r != 0 || unaware == 0 ? r : commit(t, set_waiting_job, e);
}

/* Runs a step for t->x and those that share it. Returns the time until the next one. A failure
 * goes to *failure. */
static uint64_t advance(struct task *t, enum erasure_step step, bool *stalled, struct err *failure)
{
    struct script *s = t->job->clickhouse;
    bool begins = step == ERASURE_ROWS && t->all->pass.members.project == 0;
    struct err e = {0};

    ensure(steps[step].run != NULL);
    s->use = steps[step].use;
    int r = !script_may(s, s->use) ? JOB_AGAIN
            : begins               ? begin_pass(t, &e)
                                   : steps[step].run(t, &e);
    r = obstacle_after_step(&t->obstacle, t->job, r, &e);
    if (r == ERR_GONE) {
        return 0;
    }
    if (r < 0) {
        err_set(failure, r, "erasure %lld: %s", (long long)t->x.id, e.text);
    }
    if (save_waiting(t, step == ERASURE_LIFETIME ? after_passes : in_passes, &e) != 0 &&
        failure->code == 0) {
        *failure = e;
    }
    *stalled = obstacle_report(&t->obstacle, t->job, SUBJECT, &t->x, steps[step].name) || *stalled;
    if (r <= 0) {
        return r == 0 ? 0 : WORKER_IDLE;
    }
    return t->obstacle.waiting[0] != '\0' ? ERASURE_SLOW_MS
           : begins                       ? ERASURE_POLL_MS
                                          : steps[step].poll_ms;
}

int erasure_passes_step(struct job *job, struct err *e)
{
    struct passes *all = JOB_STATE(job, struct passes);
    struct task t = {.job = job, .all = all};
    struct err failure = {0};
    uint64_t wait_ms = WORKER_IDLE;
    bool stalled = false;
    int r = undo_after_rollback(&t, e);

    if (r == 0 && !all->resumed) {
        r = send_back(&t, after_passes, ERASURE_FREE_PAGES, e);
        all->resumed = r == 0;
    }
    r = r != 0 ? r : user_erasure_next(job->db, after_passes, 0, &t.x, e);
    if (r == 0 && t.x.id != 0) {
        int64_t age_ms = (int64_t)os_clock_real_ms() - t.x.requested_ms;

        wait_ms = advance(&t, ERASURE_LIFETIME, &stalled, &failure);
        /* A wait of minutes needs no query every second. */
        wait_ms = MAX(wait_ms, (uint64_t)MIN(MAX(age_ms / 60, 0), LIFETIME_POLL_MS_MAX));
    }
    t = (struct task){.job = job, .all = all};
    r = r != 0 ? r : find_turn(&t, e);
    if (r == 0 && t.x.id != 0) {
        enum erasure_step step =
            all->pass.members.project != 0 ? all->pass.members.step : ERASURE_ROWS;
        uint64_t next_ms = advance(&t, step, &stalled, &failure);

        /* A failing pass is retried with the job's backoff, not at the pace of those that wait. */
        wait_ms = next_ms == WORKER_IDLE ? WORKER_IDLE : MIN(wait_ms, next_ms);
    }
    if (r == 0 && failure.code != 0) {
        *e = failure;
        r = e->code;
    }
    job->next_ms = wait_ms;
    if (r != 0 && !atomic_load(worker_cancel(job->worker))) {
        problem_raise(&erasure_stalled, SUBJECT, "%s", e->text);
        return r;
    }
    if (!stalled) {
        problem_clear(&erasure_stalled, SUBJECT);
    }
    return wait_ms == WORKER_IDLE ? 0 : JOB_AGAIN;
}
