/* Each round takes every unfinished erasure one page or step further, and commits its position
 * together with its changes. Every step is safe to repeat.
 *
 * Events only move from the queue and the outbox into ClickHouse, so searching ClickHouse last
 * misses none. The person, which lists the ids, is deleted after all searches. The job's own copy
 * of the ids is deleted before SQLite's free space is cleared. */
#include "jobs/user_erasures.h"

#include <stdio.h>
#include <stdlib.h>
#include <sys/param.h>

#include "base/log.h"
#include "base/problem.h"
#include "events/cleanup/erasure_report.h"
#include "events/cleanup/erasure_search.h"
#include "os/os.h"
#include "store/disk_reserve.h"
#include "store/paused.h"
#include "store/shrink.h"
#include "store/takeover.h"
#include "worker/worker.h"

#define POLL_MS    100u
#define SLOW_MS    1000u /* between polls of ClickHouse, and while something is in the way */
#define STALLED_MS 60000
#define SLICE_NS   UINT64_C(5000000)
#define WAKE_NS    UINT64_C(2000000000)
#define FILL_BYTES (256 << 10)
#define POLL       1 /* from a step: call it again later */

#define PAUSED "deliveries are paused; run `tallyman sinks resume`"

static const struct problem_kind stalled = {
    .code = "erasure_stalled",
    .title = "A user's erasure is not finishing",
    .remedy = "Fix the cause; the server retries. If ClickHouse rejected deletions, repeat the "
              "erasure afterwards. `tallyman person erasures PROJECT` lists the erasures."};

struct task {
    struct user_erasures *all;
    struct manage *m;
    struct worker *worker;
    struct sqlite3 *db;
    struct user_erasure x;
    char waiting[sizeof((struct user_erasure){0}).waiting]; /* what the step found */
    bool blocked;
    bool postponed;     /* for a known time, which is no stall */
    worker_job_fn *job; /* gets the task */
    struct erase_page page;
    size_t handled;
    struct buf places;
    enum shrink_scrub scrub;
};

static int wait_for(struct task *t, const char *what)
{
    (void)snprintf(t->waiting, sizeof t->waiting, "%.*s", (int)sizeof t->waiting - 1, what);
    return POLL;
}

/* ---- commits ---- */

static int count_refusals(struct store *s, int64_t project, int64_t *count, struct err *e)
{
    return sql_numbers(store_db(s), "SELECT count(*) FROM person_refusals WHERE project = ?1",
                       SQL_ARGS(SQL_INT(project)), count, e);
}

/* Saving comes last, and undoes the job if the erasure was started again meanwhile. */
static int run_job(void *ctx, struct store *s, struct err *e)
{
    struct task *t = ctx;
    int64_t before = 0, after = 0;
    int r = count_refusals(s, t->x.project, &before, e);
    int result = r != 0 || t->job == NULL ? r : t->job(t, s, e);

    r = result < 0 ? result : count_refusals(s, t->x.project, &after, e);
    t->x.count[ERASED_REFUSALS] += before - after;
    t->x.blocked = t->blocked;
    memcpy(t->x.waiting, t->waiting, sizeof t->waiting);
    r = r != 0 ? r : user_erasure_save(s, &t->x, e);
    return r != 0 ? r : result;
}

static int commit(struct task *t, worker_job_fn *job, struct err *e)
{
    t->job = job;
    disk_reserve_release();
    return worker_commit(t->worker, run_job, t, e);
}

static int finish_job(void *ctx, struct store *s, struct err *e)
{
    struct task *t = ctx;

    return user_erasure_finish(s, &t->x, buf_slice(&t->places), e);
}

static int finish(struct task *t, struct err *e)
{
    const struct erasure_report report = {&t->x, t->m->clickhouse, t->db,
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

static int check_delivering(struct task *t)
{
    struct paused paused;

    if (t->m->clickhouse == NULL) {
        return wait_for(t, "the engine is off and clickhouse_url is not set");
    }
    paused_read(t->m->data, &paused);
    return paused.on ? wait_for(t, PAUSED) : 0;
}

static int await_backlog(struct task *t, struct err *e)
{
    struct erasure_backlog backlog;
    char error[WORKER_ERROR_BYTES];
    int r = user_erasure_backlog(t->db, &t->x, &backlog, e);

    if (r != 0 || (backlog.deletions == 0 && backlog.persons == 0)) {
        return r;
    }
    if (check_delivering(t) != 0) {
        return POLL;
    }
    if (backlog.deletions != 0 && backlog.rejected == backlog.deletions) {
        t->blocked = true;
        (void)snprintf(t->waiting, sizeof t->waiting,
                       "deletions that ClickHouse rejected: %lld; see `tallyman mutation list %s "
                       "--state rejected`",
                       (long long)backlog.rejected, t->x.project_name);
        return POLL;
    }
    worker_error(backlog.deletions != 0 ? t->m->mutations : t->m->persons, error);
    if (error[0] != '\0') {
        return wait_for(t, "ClickHouse does not accept the tombstones; `tallyman status` says why");
    }
    /* The sender of persons can rest for half a minute. */
    if (backlog.persons != 0 && os_clock_mono_ns() >= t->all->next_wake_ns) {
        t->all->next_wake_ns = os_clock_mono_ns() + WAKE_NS;
        worker_wake(t->m->persons);
    }
    /* A row of a person that is refused alone is no failure of the sender. */
    return (int64_t)os_clock_real_ms() - t->x.requested_ms > STALLED_MS && backlog.persons != 0
               ? wait_for(t,
                          "ClickHouse does not have the person's tombstone; see `tallyman status`")
               : POLL;
}

static int forget_ids_job(void *ctx, struct store *s, struct err *e)
{
    struct task *t = ctx;

    t->x.step = ERASURE_ROWS;
    return user_erasure_forget_ids(s, &t->x, e);
}

static int await_tombstones(struct task *t, struct err *e)
{
    int r = t->m->clickhouse == NULL ? check_delivering(t) : await_backlog(t, e);

    return r != 0 ? r : t->x.physical ? commit(t, forget_ids_job, e) : finish(t, e);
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
    r = mutation_head(s, x->project, &m.uuid, &match->remote, &head, e);
    r = r != 0 ? r
               : sql_numbers(store_db(s), "SELECT 1 FROM events_held WHERE id = ?1 AND uuid = ?2",
                             SQL_ARGS(SQL_INT(head.event_id), SQL_UUID(&m.uuid)), &held, e);
    r = r != 0 ? r : mutation_accept(s, &head, &m, e);
    if (r == 0) {
        x->count[head.queued ? ERASED_QUEUED : ERASED_DELIVERED]++;
        x->count[ERASED_HELD] += held;
        x->revision = m.revision;
    }
    return r == ERR_EVENT_DELETED ? 0 : r;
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
    const struct erasure_search search = {t->m->clickhouse, worker_cancel(t->worker),
                                          slice_cstr(t->x.project_name)};
    int r = erasure_find_delivered(&search, &t->x.after_uuid, &t->page, e);

    return r != 0 || t->page.more
               ? r
               : erasure_count_reassigned(&search, &t->page.ids, &t->page.reassigned, e);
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
    r = r != 0 || local || t->m->clickhouse != NULL ? r : check_delivering(t);
    r = r != 0 ? r : user_erasure_group(t->db, &t->x, &arena, &t->page.ids, e);
    if (r == 0 && t->page.ids.count != 0) {
        r = local ? find_local[t->x.step](t->db, &t->page, e) : find_delivered(t, e);
    }
    r = r != 0 ? r : commit(t, delete_page_job, e);
    arena_free(&arena);
    if (t->handled != 0) {
        worker_wake(t->m->mutations);
    }
    if (r == 0 && t->x.step == ERASURE_TOMBSTONES) {
        worker_wake(t->m->persons);
    }
    return r == 0 && t->waiting[0] != '\0' ? POLL : r;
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
    struct user_erasures *all = t->all;

    if (takeover_unsettled_ms() > 0) {
        t->postponed = true;
        return wait_for(t, "the previous active node's inserts may still arrive; it continues "
                           "takeover_settle_ms after the takeover");
    }
    if (!all->fenced) {
        sink_fence(t->m->sink);
        all->fenced = true;
    }
    int r = sink_passed_fence(t->m->sink) ? erasure_purge_rows(&all->purge, &t->x, e) : POLL;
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
    t->scrub = shrink_scrub(s, !t->all->scrubbing);
    t->all->scrubbing = true;
    return 0;
}

static int scrub_database(struct task *t, struct err *e)
{
    int r = worker_commit(t->worker, scrub_job, t, e);

    return r != 0 ? r : t->scrub < SCRUB_EMPTIED ? POLL : finish(t, e);
}

static int fill_again_job(void *ctx, struct store *s, struct err *e)
{
    (void)s;
    (void)e;
    ((struct task *)ctx)->x.step = ERASURE_FREE_PAGES;
    return 0;
}

/* Each node has its own free pages, so the node that finishes must have filled them itself. */
static int clear_database(struct task *t, struct err *e)
{
    if (t->x.step == ERASURE_FREE_PAGES) {
        t->all->filling = true;
        return commit(t, fill_job, e);
    }
    return takeover_is_clustered() && !t->all->filling ? commit(t, fill_again_job, e)
                                                       : scrub_database(t, e);
}

static void end_purge(struct user_erasures *all)
{
    erasure_purge_reset(&all->purge);
    all->purging = 0;
    all->fenced = all->filling = all->scrubbing = false;
}

static int purge(struct task *t, struct err *e)
{
    struct user_erasures *all = t->all;
    int r = check_delivering(t);

    if (r != 0 || (all->purging != 0 && all->purging != t->x.id)) {
        return POLL;
    }
    all->purging = t->x.id;
    all->purging_version = t->x.version;
    all->purge.target = t->m->clickhouse;
    all->purge.cancel = worker_cancel(t->worker);
    if (t->x.step == ERASURE_ROWS) {
        return purge_rows(t, e);
    }
    if (t->x.step == ERASURE_PARTS) {
        r = erasure_purge_parts(&all->purge, e);
        return r != 0 ? r : commit(t, next_step_job, e);
    }
    return clear_database(t, e);
}

/* ---- the worker ---- */

/* Records what the erasure waits for. After a failure, t->x may hold changes that were undone. */
static int save_waiting(struct task *t, struct err *e)
{
    int64_t id = t->x.id, version = t->x.version;
    int r = user_erasure_next(t->db, id - 1, &t->x, e);
    bool changed = r == 0 && t->x.id == id && t->x.version == version &&
                   (t->x.blocked != t->blocked || strcmp(t->x.waiting, t->waiting) != 0);

    r = changed ? commit(t, NULL, e) : r;
    t->x.id = id;
    return r == ERR_GONE ? 0 : r;
}

/* Returns the time until its next step. A failure goes to *failure. */
static uint64_t advance(struct task *t, struct err *failure)
{
    enum erasure_step step = t->x.step;
    struct err e = {0};
    int r = step < ERASURE_TOMBSTONES    ? search_page(t, &e)
            : step == ERASURE_TOMBSTONES ? await_tombstones(t, &e)
                                         : purge(t, &e);

    if (r == 0 || r == ERR_GONE) {
        return 0;
    }
    if (r == ERR_ENGINE_UNAVAILABLE && clickhouse_is_starting(t->m->clickhouse)) {
        return SLOW_MS;
    }
    if (r < 0) {
        err_set(failure, r, "erasure %lld: %.200s", (long long)t->x.id, e.text);
        /* The cause can name paths and URLs. */
        (void)wait_for(t, r == ERR_CONFLICT ? e.text
                          : r == ERR_ENGINE_UNAVAILABLE
                              ? "a request to ClickHouse failed; `tallyman status` says why"
                              : "a step failed; `tallyman status` says why");
    }
    if (save_waiting(t, &e) != 0 && failure->code == 0) {
        *failure = e;
    }
    return r < 0 ? WORKER_IDLE : t->waiting[0] != '\0' || step == ERASURE_ROWS ? SLOW_MS : POLL_MS;
}

static uint64_t run_erasures(struct worker *worker, void *ctx)
{
    struct user_erasures *all = ctx;
    struct sqlite3 *db = store_reader_db(worker_reader(worker));
    struct task *t = calloc(1, sizeof *t);
    struct err failure = {0};
    uint64_t wait_ms = WORKER_IDLE;
    bool is_stalled = false, purges = false;

    if (t == NULL) {
        return worker_failed(worker, "out of memory for an erasure");
    }
    for (int64_t after = 0; !atomic_load(worker_cancel(worker)); after = t->x.id) {
        memset(t, 0, sizeof *t);
        t->all = all;
        t->m = all->m;
        t->worker = worker;
        t->db = db;
        if (user_erasure_next(db, after, &t->x, &failure) != 0 || t->x.id == 0) {
            break;
        }
        if (t->x.id == all->purging && t->x.version != all->purging_version) {
            end_purge(all);
        }
        uint64_t next_ms = advance(t, &failure);
        wait_ms = MIN(wait_ms, next_ms);
        purges = purges || t->x.id == all->purging;
        buf_free(&t->places);
        if (!is_stalled && t->waiting[0] != '\0' && !t->postponed &&
            (t->blocked || (int64_t)os_clock_real_ms() - t->x.requested_ms > STALLED_MS)) {
            is_stalled = true;
            problem_raise(&stalled, "", "erasure %lld of project %s: %s", (long long)t->x.id,
                          t->x.project_name, t->waiting);
        }
    }
    free(t);
    if (!purges) {
        end_purge(all);
    }
    if (failure.code != 0 && !atomic_load(worker_cancel(worker))) {
        uint64_t backoff_ms = worker_failed(worker, failure.text);

        problem_raise(&stalled, "", "%s", failure.text);
        return wait_ms == 0 ? 0 : MIN(MAX(wait_ms, SLOW_MS), backoff_ms);
    }
    worker_succeeded(worker);
    if (!is_stalled) {
        problem_clear(&stalled, NULL);
    }
    return wait_ms;
}

int user_erasures_start(struct user_erasures *all, struct manage *m, struct http_server *server,
                        struct err *e)
{
    const struct worker_options options = {.name = "erasures",
                                           .data = m->data,
                                           .store = m->store,
                                           .server = server,
                                           .step = run_erasures,
                                           .ctx = all};

    *all = (struct user_erasures){.m = m};
    return worker_start(&options, &m->erasures, e);
}

void user_erasures_stop(struct user_erasures *all)
{
    if (all->m != NULL) {
        worker_stop(all->m->erasures);
        all->m->erasures = NULL;
        end_purge(all);
    }
}
