/* Each round takes every unhidden erasure one page or step further through `steps`, and commits
 * its position together with its changes. Every step is safe to repeat.
 *
 * Events only move from the queue and the outbox into ClickHouse, so searching ClickHouse last
 * misses none. The person, which lists the ids, is deleted after all searches. The job's own copy
 * of the ids is deleted before erasure_passes.c takes over a physical erasure. */
#include <stdio.h>
#include <stdlib.h>
#include <sys/param.h>

#include "base/ensure.h"
#include "events/clickhouse/reconcile_request.h"
#include "jobs/erasure_common.h"
#include "jobs/erasure_list.h"
#include "jobs/jobs.h"
#include "os/os.h"
#include "store/disk_reserve.h"

#define SLICE_NS   UINT64_C(5000000)
#define WAKE_NS    UINT64_C(2000000000)
#define USE_SEARCH (USE_READ | USE_ALL_ROWS)

static const struct erasure_steps hiding = {ERASURE_REJECTED, ERASURE_TOMBSTONES};

struct erasures {
    uint64_t next_wake_ns; /* of the sender of persons */
    /* This round's check of ClickHouse covers the erasures up to this id and revision. */
    int64_t checked_id, checked_revision;
};

struct task {
    struct job *job;
    struct erasures *all;
    struct erasure_list *list; /* of this round */
    enum erasure_step step;    /* at the start of this round */
    struct user_erasure x;
    struct obstacle obstacle;
    worker_job_fn *change; /* gets the task */
    struct erase_page page;
    size_t handled;
};

static int wait_for(struct task *t, const char *what)
{
    return obstacle_set(&t->obstacle, what);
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
    t->x.blocked = t->obstacle.blocked;
    memcpy(t->x.waiting, t->obstacle.waiting, sizeof t->obstacle.waiting);
    r = r != 0 ? r : user_erasure_save(s, &t->x, e);
    return r != 0 ? r : result;
}

static int commit(struct task *t, worker_job_fn *change, struct err *e)
{
    t->change = change;
    disk_reserve_release();
    return worker_commit(t->job->worker, run_job, t, e);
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
        t->obstacle.blocked = true;
        (void)snprintf(t->obstacle.waiting, sizeof t->obstacle.waiting,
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
    return (int64_t)os_clock_real_ms() - t->x.requested_ms > ERASURE_STALLED_MS &&
                   backlog.persons != 0
               ? wait_for(t,
                          "ClickHouse does not have the person's tombstone; see `tallyman status`")
               : JOB_AGAIN;
}

static int forget_ids_job(void *ctx, struct store *s, struct err *e)
{
    struct task *t = ctx;

    t->x.step = ERASURE_ROWS;
    t->x.after = 0;
    return user_erasure_forget_ids(s, &t->x, e);
}

/* ClickHouse may have lost tombstones since it confirmed them. One check also serves the following
 * erasures, as far as theirs were confirmed before it. */
static int check_tombstones(struct task *t, struct err *e)
{
    const struct erasure_steps awaiting = {ERASURE_TOMBSTONES, ERASURE_TOMBSTONES};
    struct erasure_backlog backlog = {};
    struct user_erasure next = t->x;
    int64_t id = 0, revision = 0;
    int r = 0;

    if (t->x.id <= t->all->checked_id && t->x.revision <= t->all->checked_revision) {
        return 0;
    }
    while (r == 0 && next.id != 0 && backlog.deletions + backlog.persons == 0) {
        id = next.id;
        revision = MAX(revision, next.revision);
        r = user_erasure_next(t->job->db, awaiting, id, &next, e);
        r = r != 0 || next.id == 0 ? r : user_erasure_backlog(t->job->db, &next, &backlog, e);
    }
    r = r != 0 ? r : reconcile_now(RECONCILE_CHANGES, worker_cancel(t->job->worker), e);
    t->all->checked_id = r == 0 ? id : 0;
    t->all->checked_revision = revision;
    return r;
}

static int await_tombstones(struct task *t, struct err *e)
{
    int r = await_backlog(t, e);

    if (r == 0 && !script_require_adopted(t->job->clickhouse)) {
        return script_error(t->job->clickhouse, "", e);
    }
    r = r != 0 ? r : check_tombstones(t, e);
    r = r != 0 ? r : await_backlog(t, e);
    if (r != 0) {
        return r;
    }
    if (!t->x.physical) {
        return erasure_conclude(t->job, &t->x, false, e);
    }
    r = commit(t, forget_ids_job, e);
    job_wake(JOB_ERASURE_PASSES);
    return r;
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
    bool found;
    int r = erasure_list_find(t->list, t->job, &t->x, &t->page, &found, e);

    if (r != 0 || found) {
        return r;
    }
    r = erasure_find_delivered(s, project, &t->x.after_uuid, &t->page, e);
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
    return r == 0 && t->obstacle.waiting[0] != '\0' ? JOB_AGAIN : r;
}

/* ---- the steps ---- */

/* A step returns 0 after progress, JOB_AGAIN or an error. It ends in itself, in the next one, or in
 * `also`. It does not begin while its use of ClickHouse has a hold. */
static const struct {
    const char *name;
    int (*run)(struct task *t, struct err *e);
    unsigned use;
    enum erasure_step also;
} steps[ERASURE_ROWS] = {
    // clang-format off
    [ERASURE_REJECTED]   = {"rejected events",  search_page,      0,          ERASURE_REJECTED},
    [ERASURE_QUEUED]     = {"queued events",    search_page,      0,          ERASURE_QUEUED},
    [ERASURE_CORRECTED]  = {"corrections",      search_page,      0,          ERASURE_CORRECTED},
    [ERASURE_DELIVERED]  = {"delivered events", search_page,      USE_SEARCH, ERASURE_REJECTED},
    [ERASURE_TOMBSTONES] = {"tombstones",       await_tombstones, USE_READ,   ERASURE_TOMBSTONES},
    // clang-format on
};

static bool may_follow(const struct task *t)
{
    return t->x.step == t->step || t->x.step == t->step + 1 || t->x.step == steps[t->step].also;
}

static int run_step(struct task *t, struct err *e)
{
    struct script *s = t->job->clickhouse;

    ensure(t->step < ERASURE_ROWS);
    s->use = steps[t->step].use;
    return s->use != 0 && !script_may(s, s->use) ? JOB_AGAIN : steps[t->step].run(t, e);
}

/* Records what the erasure waits for. After a failure, t->x may hold changes that were undone. */
static int save_waiting(struct task *t, struct err *e)
{
    int64_t id = t->x.id, version = t->x.version;
    int r = user_erasure_next(t->job->db, hiding, id - 1, &t->x, e);
    bool changed =
        r == 0 && t->x.id == id && t->x.version == version &&
        (t->x.blocked != t->obstacle.blocked || strcmp(t->x.waiting, t->obstacle.waiting) != 0);

    r = changed ? commit(t, NULL, e) : r;
    t->x.id = id;
    return r == ERR_GONE ? 0 : r;
}

/* Returns the time until its next step. A failure goes to *failure. */
static uint64_t advance(struct task *t, struct err *failure)
{
    struct err e = {0};
    int r = run_step(t, &e);

    r = obstacle_after_step(&t->obstacle, t->job, r, &e);
    if (r == 0 || r == ERR_GONE) {
        return 0;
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
    return t->obstacle.waiting[0] != '\0' ? ERASURE_SLOW_MS : ERASURE_POLL_MS;
}

int user_erasures_step(struct job *job, struct err *e)
{
    struct erasures *all = JOB_STATE(job, struct erasures);
    const atomic_bool *cancel = worker_cancel(job->worker);
    struct task *t = calloc(1, sizeof *t);
    struct erasure_list *list = calloc(1, sizeof *list);
    uint64_t wait_ms = WORKER_IDLE;
    bool is_stalled = false;

    if (t == NULL || list == nullptr) {
        free(t);
        free(list);
        return err_set(e, ERR_NO_MEMORY, "out of memory for an erasure");
    }
    all->checked_id = 0;
    for (int64_t after = 0; !atomic_load(cancel); after = t->x.id) {
        memset(t, 0, sizeof *t);
        t->job = job;
        t->all = all;
        t->list = list;
        if (user_erasure_next(job->db, hiding, after, &t->x, e) != 0 || t->x.id == 0) {
            break;
        }
        t->step = t->x.step;
        uint64_t next_ms = advance(t, e);
        wait_ms = MIN(wait_ms, next_ms);
        is_stalled =
            is_stalled || obstacle_report(&t->obstacle, job, "", &t->x, steps[t->step].name);
    }
    erasure_list_clear(list);
    free(list);
    free(t);
    job->next_ms = wait_ms;
    if (e->code != 0 && !atomic_load(cancel)) {
        problem_raise(&erasure_stalled, "", "%s", e->text);
        job->next_ms = wait_ms == 0 ? 0 : MAX(wait_ms, ERASURE_SLOW_MS);
        return e->code;
    }
    if (!is_stalled) {
        problem_clear(&erasure_stalled, "");
    }
    return wait_ms == WORKER_IDLE ? 0 : JOB_AGAIN;
}
