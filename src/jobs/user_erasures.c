/* Each round takes every unfinished erasure one page or step further through `steps`, and commits
 * its position together with its changes. Every step is safe to repeat.
 *
 * Events only move from the queue and the outbox into ClickHouse, so searching ClickHouse last
 * misses none. The person, which lists the ids, is deleted after all searches. The job's own copy
 * of the ids is deleted before SQLite's free space is cleared. */
#include <stdio.h>
#include <stdlib.h>
#include <sys/param.h>

#include "base/ensure.h"
#include "base/log.h"
#include "base/problem.h"
#include "events/cleanup/deleter.h"
#include "events/cleanup/erasure_purge.h"
#include "events/cleanup/erasure_report.h"
#include "events/cleanup/erasure_search.h"
#include "events/clickhouse/reconcile_request.h"
#include "jobs/jobs.h"
#include "os/os.h"
#include "store/disk_reserve.h"
#include "store/replication/takeover.h"
#include "store/shrink.h"

#define POLL_MS    100u
#define SLOW_MS    1000u /* between polls of ClickHouse, and while something is in the way */
#define STALLED_MS 60000
#define SLICE_NS   UINT64_C(5000000)
#define WAKE_NS    UINT64_C(2000000000)
#define FILL_BYTES (256 << 10)
#define USE_SEARCH (USE_READ | USE_ALL_ROWS)
#define OBSTRUCTED "another physical erasure is not finishing; `tallyman status` says why"

static const struct problem_kind stalled = {
    .code = "erasure_stalled",
    .title = "A user's erasure is not finishing",
    .remedy = "Fix the cause; the server retries. If ClickHouse rejected deletions, repeat the "
              "erasure afterwards. `tallyman person erasures PROJECT` lists the erasures."};

/* One erasure at a time runs the physical steps. Zeros are a correct state at any of them. */
struct purging {
    int64_t id, version;
    struct erasure_purge purge;
    unsigned rollbacks; /* of ClickHouse, before the rows were purged */
    bool fenced, filling, scrubbing;
    bool obstructed; /* and so are the erasures that wait for their turn */
};

struct erasures {
    uint64_t next_wake_ns; /* of the sender of persons */
    struct purging purging;
};

struct task {
    struct job *job;
    struct erasures *all;
    enum erasure_step step; /* at the start of this round */
    struct user_erasure x;
    char waiting[sizeof((struct user_erasure){0}).waiting]; /* what the step found */
    bool blocked;
    bool postponed;        /* by something that ends by itself, which is no stall */
    worker_job_fn *change; /* gets the task */
    struct erase_page page;
    size_t handled;
    struct buf places;
    enum shrink_scrub scrub;
};

static int wait_for(struct task *t, const char *what)
{
    (void)snprintf(t->waiting, sizeof t->waiting, "%.*s", (int)sizeof t->waiting - 1, what);
    return JOB_AGAIN;
}

/* ---- commits ---- */

static int count_refusals(struct store *s, int64_t project, int64_t *count, struct err *e)
{
    return sql_numbers(store_db(s), "SELECT count(*) FROM person_refusals WHERE project = ?1",
                       SQL_ARGS(SQL_INT(project)), count, e);
}

static bool may_follow(const struct task *t);

/* Saving comes last, and undoes the job if the erasure was started again meanwhile. */
static int run_job(void *ctx, struct store *s, struct err *e)
{
    struct task *t = ctx;
    int64_t before = 0, after = 0;
    int r = count_refusals(s, t->x.project, &before, e);
    int result = r != 0 || t->change == NULL ? r : t->change(t, s, e);

    r = result < 0 ? result : count_refusals(s, t->x.project, &after, e);
    t->x.count[ERASED_REFUSALS] += before - after;
    ensure(t->change == NULL || may_follow(t));
    t->x.blocked = t->blocked;
    memcpy(t->x.waiting, t->waiting, sizeof t->waiting);
    r = r != 0 ? r : user_erasure_save(s, &t->x, e);
    return r != 0 ? r : result;
}

static int commit(struct task *t, worker_job_fn *change, struct err *e)
{
    t->change = change;
    disk_reserve_release();
    return worker_commit(t->job->worker, run_job, t, e);
}

static int finish_job(void *ctx, struct store *s, struct err *e)
{
    struct task *t = ctx;

    return user_erasure_finish(s, &t->x, buf_slice(&t->places), e);
}

static int finish(struct task *t, struct err *e)
{
    const struct erasure_report report = {&t->x, t->job->clickhouse->target, t->job->db,
                                          t->scrub == SCRUB_REWRITTEN};
    int r = erasure_report_put(&report, &t->places, e);

    r = r != 0 ? r : commit(t, finish_job, e);
    if (r == 0) {
        log_line(LOG_INFO, "erasures", "erasure %lld of project %s is done", (long long)t->x.id,
                 t->x.project_name);
    }
    return r;
}

/* ---- waiting for ClickHouse ---- */

static int await_backlog(struct task *t, struct err *e)
{
    struct erasure_backlog backlog;
    int r = user_erasure_backlog(t->job->db, &t->x, &backlog, e);

    if (r != 0 || (backlog.deletions == 0 && backlog.persons == 0)) {
        return r;
    }
    if (!script_may(t->job->clickhouse, USE_WRITE)) {
        return JOB_AGAIN;
    }
    if (backlog.deletions != 0 && backlog.rejected == backlog.deletions) {
        t->blocked = true;
        (void)snprintf(t->waiting, sizeof t->waiting,
                       "deletions that ClickHouse rejected: %lld; see `tallyman mutation list %s "
                       "--state rejected`",
                       (long long)backlog.rejected, t->x.project_name);
        return JOB_AGAIN;
    }
    if (job_status(backlog.deletions != 0 ? JOB_MUTATIONS : JOB_PERSONS).error[0] != '\0') {
        return wait_for(t, "ClickHouse does not accept the tombstones; `tallyman status` says why");
    }
    if (strcmp(job_status(JOB_MUTATIONS).waiting, hold_text(HOLD_UNADOPTED)) == 0) {
        return wait_for(t, hold_text(HOLD_UNADOPTED));
    }
    /* The sender of persons can rest for a minute. */
    if (backlog.persons != 0 && os_clock_mono_ns() >= t->all->next_wake_ns) {
        t->all->next_wake_ns = os_clock_mono_ns() + WAKE_NS;
        job_wake(JOB_PERSONS);
    }
    /* A row of a person that is refused alone is no failure of the sender. */
    return (int64_t)os_clock_real_ms() - t->x.requested_ms > STALLED_MS && backlog.persons != 0
               ? wait_for(t,
                          "ClickHouse does not have the person's tombstone; see `tallyman status`")
               : JOB_AGAIN;
}

static int forget_ids_job(void *ctx, struct store *s, struct err *e)
{
    struct task *t = ctx;

    t->x.step = ERASURE_ROWS;
    return user_erasure_forget_ids(s, &t->x, e);
}

static int await_tombstones(struct task *t, struct err *e)
{
    int r = await_backlog(t, e);

    if (r == 0 && !script_require_adopted(t->job->clickhouse)) {
        return script_error(t->job->clickhouse, "", e);
    }
    /* ClickHouse may have lost tombstones since it confirmed them. */
    r = r != 0 ? r : reconcile_now(RECONCILE_CHANGES, worker_cancel(t->job->worker), e);
    r = r != 0 ? r : await_backlog(t, e);
    if (r != 0) {
        return r;
    }
    return t->x.physical ? commit(t, forget_ids_job, e) : finish(t, e);
}

/* ---- searching ---- */

static int delete_match(struct task *t, struct store *s, const struct erase_match *match,
                        struct err *e)
{
    struct user_erasure *x = &t->x;
    struct mutation m = {.project = x->project,
                         .uuid = match->uuid,
                         .deletion = true,
                         .actor = slice_cstr(x->actor),
                         .reason = slice_cstr(x->reason)};
    struct event_head head;
    int64_t held = 0;
    int r;

    if (x->step == ERASURE_REJECTED) {
        r = erase_remove_rejected(s, x->project, match->id, e);
        x->count[ERASED_REJECTED] += r > 0;
        return r < 0 ? r : 0;
    }
    r = erase_judge(s, &t->page, match, x->step == ERASURE_DELIVERED, &head, e);
    if (r == ERASE_BEING_REASSIGNED) {
        return err_set(e, ERR_CONFLICT, "a pending correction gives an event to another user");
    }
    r = r != ERASE_DELETE
            ? r
            : sql_numbers(store_db(s), "SELECT 1 FROM events_held WHERE id = ?1 AND uuid = ?2",
                          SQL_ARGS(SQL_INT(head.event_id), SQL_UUID(&m.uuid)), &held, e);
    r = r != 0 ? r : mutation_accept(s, &head, &m, e);
    if (r == 0) {
        x->count[head.queued ? ERASED_QUEUED : ERASED_DELIVERED]++;
        x->count[ERASED_HELD] += held;
        x->revision = m.revision;
    }
    /* The search has found it although it is deleted, so ClickHouse may lack the tombstone. */
    if (r == ERR_EVENT_DELETED && x->step == ERASURE_DELIVERED) {
        r = mutation_resend(s, head.revision, e);
        x->count[ERASED_DELIVERED] += r > 0;
    }
    return r == ERR_EVENT_DELETED || r > 0 ? 0 : r;
}

static int end_page(struct task *t, struct store *s, struct err *e)
{
    struct user_erasure *x = &t->x;
    int64_t rebuilding = 0;

    x->after = t->page.more ? t->page.after : 0;
    if (t->page.more) {
        return 0;
    }
    if (x->step != ERASURE_DELIVERED) {
        x->step++;
        x->after_uuid = (struct uuid){0};
        return 0;
    }
    int r = sql_numbers(store_db(s), "SELECT 1 FROM person_rebuilds WHERE project = ?1",
                        SQL_ARGS(SQL_INT(x->project)), &rebuilding, e);
    if (r == 0 && rebuilding != 0) {
        (void)wait_for(t, "the persons are being rebuilt; `tallyman person build` finishes that");
        return 0;
    }
    r = r != 0 ? r : user_erasure_end_group(s, x, e);
    x->count[ERASED_REASSIGNED] += t->page.reassigned;
    return r;
}

static int delete_page_job(void *ctx, struct store *s, struct err *e)
{
    struct task *t = ctx;
    uint64_t until_ns = os_clock_mono_ns() + SLICE_NS;

    while (t->handled < t->page.count) {
        const struct erase_match *match = &t->page.matches[t->handled];
        int r = delete_match(t, s, match, e);

        if (r == ERR_CONFLICT) {
            (void)wait_for(t, e->text);
            return 0;
        }
        if (r == ERR_OUTBOX_FULL) {
            if (t->handled == 0) {
                (void)wait_for(t, "too many mutations are waiting for ClickHouse");
            }
            return 0;
        }
        if (r != 0) {
            return r;
        }
        t->handled++;
        t->x.after = match->id;
        t->x.after_uuid = match->uuid;
        if (os_clock_mono_ns() >= until_ns) {
            return STORE_AGAIN;
        }
    }
    return end_page(t, s, e);
}

static int find_delivered(struct task *t, struct err *e)
{
    struct script *s = t->job->clickhouse;
    struct slice project = slice_cstr(t->x.project_name);
    int r = erasure_find_delivered(s, project, &t->x.after_uuid, &t->page, e);

    if (r != 0 || t->page.more) {
        return r;
    }
    return erasure_count_reassigned(s, project, &t->page.ids, &t->page.reassigned, e);
}

static int search_page(struct task *t, struct err *e)
{
    static int (*const find_local[])(struct sqlite3 *, struct erase_page *,
                                     struct err *) = {[ERASURE_REJECTED] = erase_find_rejected,
                                                      [ERASURE_QUEUED] = erase_find_queued,
                                                      [ERASURE_CORRECTED] = erase_find_corrected};
    bool local = t->x.step != ERASURE_DELIVERED;
    struct arena arena = {0};
    /* Waiting for the earlier pages leaves room in the outbox for other callers. */
    int r = local && t->x.after == 0 ? 0 : await_backlog(t, e);

    t->page.project = t->x.project;
    t->page.after = t->x.after;
    r = r != 0 ? r : user_erasure_group(t->job->db, &t->x, &arena, &t->page.ids, e);
    if (r == 0 && t->page.ids.count != 0) {
        r = local ? find_local[t->x.step](t->job->db, &t->page, e) : find_delivered(t, e);
    }
    r = r != 0 ? r : commit(t, delete_page_job, e);
    arena_free(&arena);
    if (t->handled != 0) {
        job_wake(JOB_MUTATIONS);
    }
    if (r == 0 && t->x.step == ERASURE_TOMBSTONES) {
        job_wake(JOB_PERSONS);
    }
    return r == 0 && t->waiting[0] != '\0' ? JOB_AGAIN : r;
}

/* ---- removing the bytes ---- */

static int next_step_job(void *ctx, struct store *s, struct err *e)
{
    (void)s;
    (void)e;
    ((struct task *)ctx)->x.step++;
    return 0;
}

/* A batch that was selected before the deletions could insert an original after the purge. */
static int purge_rows(struct task *t, struct err *e)
{
    struct purging *p = &t->all->purging;

    if (!p->fenced) {
        sink_fence(t->job->env->sink);
        t->job->deleter->quiet_since_ns = 0;
        p->rollbacks = reconcile_rollbacks;
        p->fenced = true;
    }
    if (!sink_passed_fence(t->job->env->sink)) {
        return JOB_AGAIN;
    }
    int r = erasure_purge_rows(t->job, &p->purge, &t->x, e);
    return r != 0 ? r : commit(t, next_step_job, e);
}

static int purge_again_job(void *ctx, struct store *s, struct err *e)
{
    (void)s;
    (void)e;
    ((struct task *)ctx)->x.step = ERASURE_TOMBSTONES;
    return 0;
}

static int await_parts(struct task *t, struct err *e)
{
    struct purging *p = &t->all->purging;
    int r = erasure_purge_parts(t->job, &p->purge, e);

    r = r != 0 ? r : reconcile_now(RECONCILE_CHANGES, worker_cancel(t->job->worker), e);
    if (r == 0 && p->rollbacks != reconcile_rollbacks) {
        *p = (struct purging){0};
        return commit(t, purge_again_job, e);
    }
    return r != 0 ? r : commit(t, next_step_job, e);
}

/* Takes every free page for zeros. */
static int fill_job(void *ctx, struct store *s, struct err *e)
{
    struct task *t = ctx;
    int64_t free_pages;
    int r = db_number(store_db(s), "PRAGMA freelist_count", 0, &free_pages, e);

    if (r != 0 || free_pages == 0) {
        t->x.step++;
        return r;
    }
    r = sql_run(store_db(s), "INSERT INTO erasure_filler VALUES(NULL, ?1, zeroblob(?2))",
                SQL_ARGS(SQL_INT(t->x.project), SQL_INT(FILL_BYTES)), e);
    r = r != 0 ? r : db_number(store_db(s), "PRAGMA freelist_count", 0, &free_pages, e);
    t->x.step += free_pages == 0;
    return r != 0 || free_pages == 0 ? r : STORE_AGAIN;
}

static int scrub_job(void *ctx, struct store *s, struct err *e)
{
    struct task *t = ctx;
    int r = db_exec(
        store_db(s),
        "DELETE FROM erasure_filler WHERE id IN (SELECT id FROM erasure_filler LIMIT 8)", e);

    if (r != 0 || sqlite3_changes(store_db(s)) != 0) {
        return r != 0 ? r : STORE_AGAIN;
    }
    t->scrub = shrink_scrub(s, !t->all->purging.scrubbing);
    t->all->purging.scrubbing = true;
    return 0;
}

static int fill_pages(struct task *t, struct err *e)
{
    t->all->purging.filling = true;
    return commit(t, fill_job, e);
}

static int fill_again_job(void *ctx, struct store *s, struct err *e)
{
    (void)s;
    (void)e;
    ((struct task *)ctx)->x.step = ERASURE_FREE_PAGES;
    return 0;
}

/* Each node has its own free pages, so the node that finishes must have filled them itself. */
static int scrub_database(struct task *t, struct err *e)
{
    if (takeover_is_clustered() && !t->all->purging.filling) {
        return commit(t, fill_again_job, e);
    }
    int r = worker_commit(t->job->worker, scrub_job, t, e);
    if (r != 0) {
        return r;
    }
    return t->scrub < SCRUB_EMPTIED ? JOB_AGAIN : finish(t, e);
}

/* ---- the steps ---- */

/* A step returns 0 after progress, JOB_AGAIN or an error. It ends in itself, in the next one, or in
 * `also`. It does not begin while its use of ClickHouse has a hold. */
static const struct {
    const char *name;
    int (*run)(struct task *t, struct err *e);
    unsigned use;
    enum erasure_step also;
} steps[ERASURE_DONE] = {
    // clang-format off
    [ERASURE_REJECTED]   = {"rejected events",  search_page,      0,          ERASURE_REJECTED},
    [ERASURE_QUEUED]     = {"queued events",    search_page,      0,          ERASURE_QUEUED},
    [ERASURE_CORRECTED]  = {"corrections",      search_page,      0,          ERASURE_CORRECTED},
    [ERASURE_DELIVERED]  = {"delivered events", search_page,      USE_SEARCH, ERASURE_REJECTED},
    [ERASURE_TOMBSTONES] = {"tombstones",       await_tombstones, USE_READ,   ERASURE_DONE},
    [ERASURE_ROWS]       = {"rows",             purge_rows,       USE_DELETE, ERASURE_ROWS},
    [ERASURE_PARTS]      = {"replaced parts",   await_parts,      USE_WRITE,  ERASURE_TOMBSTONES},
    [ERASURE_FREE_PAGES] = {"free pages",       fill_pages,       USE_WRITE,  ERASURE_FREE_PAGES},
    [ERASURE_DATABASE]   = {"database",         scrub_database,   USE_WRITE,  ERASURE_FREE_PAGES},
    // clang-format on
};

/* Only an erasure that is not physical may end at its tombstones. */
static bool may_follow(const struct task *t)
{
    if (t->step == ERASURE_TOMBSTONES && t->x.step != t->step) {
        return t->x.step == (t->x.physical ? ERASURE_ROWS : ERASURE_DONE);
    }
    return t->x.step == t->step || t->x.step == t->step + 1 || t->x.step == steps[t->step].also;
}

static int run_step(struct task *t, struct err *e)
{
    struct purging *p = &t->all->purging;
    struct script *s = t->job->clickhouse;

    ensure(t->step < ERASURE_DONE);
    s->use = steps[t->step].use;
    if (s->use != 0 && !script_may(s, s->use)) {
        return JOB_AGAIN;
    }
    if (t->step >= ERASURE_ROWS) {
        if (p->id != 0 && p->id != t->x.id) {
            t->postponed = true; /* the status names the one that runs */
            return p->obstructed ? wait_for(t, OBSTRUCTED) : JOB_AGAIN;
        }
        p->id = t->x.id;
        p->version = t->x.version;
    }
    return steps[t->step].run(t, e);
}

/* Records what the erasure waits for. After a failure, t->x may hold changes that were undone. */
static int save_waiting(struct task *t, struct err *e)
{
    int64_t id = t->x.id, version = t->x.version;
    int r = user_erasure_next(t->job->db, id - 1, &t->x, e);
    bool changed = r == 0 && t->x.id == id && t->x.version == version &&
                   (t->x.blocked != t->blocked || strcmp(t->x.waiting, t->waiting) != 0);

    r = changed ? commit(t, NULL, e) : r;
    t->x.id = id;
    return r == ERR_GONE ? 0 : r;
}

/* Returns the time until its next step. A failure goes to *failure. */
static uint64_t advance(struct task *t, struct err *failure)
{
    struct err e = {0};
    int r = run_step(t, &e);
    enum hold hold = t->job->clickhouse->hold;

    script_reset(t->job->clickhouse, false);
    if (r == 0 || r == ERR_GONE) {
        return 0;
    }
    /* Some statements have a script of their own. */
    if (r == ERR_ENGINE_UNAVAILABLE && clickhouse_is_starting(t->job->clickhouse->target)) {
        return SLOW_MS;
    }
    if (hold != HOLD_NONE) {
        t->postponed = hold_ends_by_itself(hold);
        r = wait_for(t, hold_text(hold));
    } else if (r == ERR_CONFLICT) {
        (void)wait_for(t, e.text);
    } else if (r == ERR_ENGINE_UNAVAILABLE) { /* the cause can name paths and URLs */
        (void)wait_for(t, "a request to ClickHouse failed; `tallyman status` says why");
    } else if (r < 0) {
        (void)wait_for(t, "a step failed; `tallyman status` says why");
    }
    if (r < 0) {
        err_set(failure, r, "erasure %lld: %.200s", (long long)t->x.id, e.text);
    }
    if (save_waiting(t, &e) != 0 && failure->code == 0) {
        *failure = e;
    }
    if (r < 0) {
        return WORKER_IDLE;
    }
    return t->waiting[0] != '\0' || t->step == ERASURE_ROWS ? SLOW_MS : POLL_MS;
}

/* Names what an unfinished erasure waits for. True if it has stalled. */
static bool report(struct task *t)
{
    (void)snprintf(t->job->waiting, sizeof t->job->waiting,
                   "erasure %lld, at the step \"%s\"%s%.140s", (long long)t->x.id,
                   steps[t->step].name, t->waiting[0] != '\0' ? ": " : "", t->waiting);
    if (t->waiting[0] == '\0' || t->postponed ||
        (!t->blocked && (int64_t)os_clock_real_ms() - t->x.requested_ms <= STALLED_MS)) {
        return false;
    }
    problem_raise(&stalled, "", "erasure %lld of project %s: %s", (long long)t->x.id,
                  t->x.project_name, t->waiting);
    return true;
}

int user_erasures_step(struct job *job, struct err *e)
{
    struct erasures *all = JOB_STATE(job, struct erasures);
    const atomic_bool *cancel = worker_cancel(job->worker);
    struct task *t = calloc(1, sizeof *t);
    uint64_t wait_ms = WORKER_IDLE;
    bool is_stalled = false, purges = false;

    if (t == NULL) {
        return err_set(e, ERR_NO_MEMORY, "out of memory for an erasure");
    }
    for (int64_t after = 0; !atomic_load(cancel); after = t->x.id) {
        memset(t, 0, sizeof *t);
        t->job = job;
        t->all = all;
        if (user_erasure_next(job->db, after, &t->x, e) != 0 || t->x.id == 0) {
            break;
        }
        t->step = t->x.step;
        if (t->x.id == all->purging.id && t->x.version != all->purging.version) {
            all->purging = (struct purging){0};
        }
        uint64_t next_ms = advance(t, e);
        wait_ms = MIN(wait_ms, next_ms);
        if (t->x.id == all->purging.id) {
            purges = true;
            all->purging.obstructed = t->waiting[0] != '\0' && !t->postponed;
        }
        buf_free(&t->places);
        is_stalled = is_stalled || report(t);
    }
    free(t);
    if (!purges) {
        all->purging = (struct purging){0};
    }
    job->next_ms = wait_ms;
    if (e->code != 0 && !atomic_load(cancel)) {
        problem_raise(&stalled, "", "%s", e->text);
        job->next_ms = wait_ms == 0 ? 0 : MAX(wait_ms, SLOW_MS);
        return e->code;
    }
    if (!is_stalled) {
        problem_clear(&stalled, NULL);
    }
    return wait_ms == WORKER_IDLE ? 0 : JOB_AGAIN;
}
