/* The thread repeats one step of its role. A step returns 1 to run again at once, 0 to pause, or an
 * error. Connection errors and unsafe settings are retried; any other error ends the node.
 *
 * After a failed append, the outcome is unknown. A heartbeat resolves it, because it takes the
 * head's row lock and is confirmed: the log then ends either with our group or just before it. A
 * group is never dropped or replaced, so a statement that arrives late can only store the same.
 *
 * The queue's log has a node of its own inside the history's. The history decides who is active: it
 * is claimed only by a node whose queue is up to date, which then claims the queue at once. */
#include "cluster/node.h"

#include <errno.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>

#include "base/ensure.h"
#include "base/log.h"
#include "base/metrics.h"
#include "base/thread.h"
#include "cluster/membership.h"
#include "cluster/row_eraser.h"
#include "cluster/snapshot_keeper.h"
#include "os/os.h"

#define HEARTBEAT_MS_MAX 1000
#define POLL_MS_MAX      100
#define IDLE_MS          2000 /* an idle event loop runs at least twice in this time */
#define OPENING_FACTOR   5
#define OFFER_MS         500  /* between a standby's offers */
#define OBSTACLE_MS      3000 /* that an obstacle must last before the active node hands over */
#define HEAD_START_MS    1000 /* for standbys of versions that make no offers */

enum group_state { GROUP_NONE, GROUP_SUBMITTED, GROUP_CONFIRMED };

struct node {
    struct node_options o;
    pthread_t thread;
    bool started;
    struct node *queue, *history; /* the other of the two; a node has at most one */
    struct row_eraser *eraser;
    struct snapshot_keeper *snapshots;
    struct store_log store_log;
    atomic_bool active, up_to_date;
    int wake_fd;
    atomic_bool stop;
    _Atomic enum node_role role;
    _Atomic uint64_t serve_until_ms;
    _Atomic uint64_t progress_due_ms; /* after this, the event loop is stuck */
    const char *_Atomic obstacle;
    _Atomic enum group_state group_state;
    struct journal_span group; /* the thread's while it is submitted */
    pthread_mutex_t lock;
    struct err error; /* [lock] of the last step */

    /* Only the thread uses the rest. */
    struct journal_position at;  /* confirmed, and on this disk or about to be */
    bool member;                 /* the directory is marked */
    bool compared;               /* `at` was found in the log, with no failure since */
    bool unknown;                /* the group may be in the log already */
    uint64_t beat, beat_seen_ms; /* when the beat last changed; 0: not watched */
    uint64_t offered_ms;
    uint64_t yielding_ms; /* since when an obstacle has been a reason to yield; 0: it is not */
    bool stuck;           /* as last logged */
};

static uint64_t now_ms(void)
{
    return os_clock_mono_ns() / 1000000;
}

static bool is_queue(const struct node *n)
{
    return n->history != NULL;
}

static bool has_lease(const struct node *n)
{
    return n->role == NODE_ACTIVE && now_ms() < n->serve_until_ms;
}

static uint64_t patience_ms(const struct node *n)
{
    return n->o.takeover_ms + IDLE_MS;
}

/* The history decides who is active, so only its node watches the event loop. */
static bool is_stuck(struct node *n)
{
    bool stuck = !is_queue(n) && now_ms() > n->progress_due_ms;
    if (stuck && !n->stuck) {
        log_line(LOG_WARN, "cluster",
                 "the event loop is stuck, so another node may take over; check this node's disk");
    } else if (!stuck && n->stuck) {
        log_line(LOG_INFO, "cluster", "the event loop is running again");
    }
    n->stuck = stuck;
    return stuck;
}

/* True once `condition` has held at every call for `ms`. */
static bool has_lasted(struct node *n, bool condition, uint64_t ms)
{
    if (!condition || n->yielding_ms == 0) {
        n->yielding_ms = condition ? now_ms() : 0;
        return false;
    }
    return now_ms() - n->yielding_ms >= ms;
}

static struct journal_position position(const struct node *n)
{
    return is_queue(n) ? queue_copy_position(n->o.queue) : journal_position(n->o.journal);
}

static void wake_thread(struct node *n)
{
    (void)os_write(n->wake_fd, &(uint64_t){1}, sizeof(uint64_t));
}

/* A member's disk holds only confirmed events, so PostgreSQL has lost some. Any other directory
 * may have been written on its own, and must not stop the instance. */
static int diverged(struct node *n, struct err *e)
{
    struct shared_head head;
    char reason[130];
    if (!n->member) {
        return err_set(e, ERR_CORRUPT,
                       "this history differs from instance \"%s\"; join with a directory that "
                       "contains only head.key",
                       n->o.log->instance);
    }
    (void)snprintf(reason, sizeof reason,
                   "PostgreSQL's log does not match a node that has %llu confirmed %s",
                   (unsigned long long)n->at.events, is_queue(n) ? "entries" : "events");
    int r = shared_log_halt(n->o.log, reason, e);
    return r != 0 ? r : shared_log_head(n->o.log, &head, e);
}

static int compare_entry(void *ctx, const struct journal_span *span, struct err *e)
{
    const struct node *n = ctx;
    struct journal_span rest = *span;
    (void)e;
    if (is_queue(n)) { /* a later entry means that ours is pruned */
        bool differs =
            span->end.events == n->at.events && !journal_position_equal(&span->end, &n->at);
        return differs ? ERR_CONFLICT : 0;
    }
    return journal_span_continues(&rest, &n->at) ? 0 : ERR_CONFLICT;
}

/* Checks that the log contains everything that this node has. */
static int compare(struct node *n, struct err *e)
{
    int r = n->at.events == 0 ? 1 : shared_log_read(n->o.log, n->at.events, 0, compare_entry, n, e);
    if (r == 0 || r == ERR_CONFLICT) {
        return diverged(n, e);
    }
    if (r > 0 && !n->member) {
        r = membership_join(n->o.data, n->o.log->instance, e);
        n->member = r == 0;
    }
    n->compared = r >= 0;
    return r < 0 ? r : 0;
}

static int import_entry(void *ctx, const struct journal_span *span, struct err *e)
{
    struct node *n = ctx;
    struct journal_span rest = *span;
    if (n->stop) {
        return 0;
    }
    if (!is_queue(n) && !journal_span_continues(&rest, &n->at)) {
        return ERR_CONFLICT;
    }
    int r = is_queue(n) ? queue_copy_import(n->o.queue, span, e)
                        : journal_import(n->o.journal, rest.lines, e);
    n->at = position(n);
    return r;
}

static int import(struct node *n, uint64_t last, struct err *e)
{
    int r = shared_log_read(n->o.log, n->at.events + 1, last, import_entry, n, e);
    if (r == 0 || r == ERR_CONFLICT) {
        return diverged(n, e);
    }
    return r < 0 ? r : 1;
}

/* The log is ours. Confirms its end, imports the remainder and becomes active. */
static int finish_takeover(struct node *n, struct err *e)
{
    struct journal_position end;
    uint64_t started_ms = now_ms();
    int r = shared_log_beat(n->o.log, n->at.events, &end, e);
    if (r <= 0) {
        return r;
    }
    if (!journal_position_equal(&end, &n->at)) {
        return import(n, end.events, e);
    }
    log_line(LOG_INFO, "cluster", "active for instance \"%s\" at %llu %s", n->o.log->instance,
             (unsigned long long)end.events, is_queue(n) ? "entries" : "events");
    if (is_queue(n)) {
        replica_close(&n->o.queue->replica);
    }
    n->serve_until_ms = started_ms + n->o.takeover_ms / 2;
    n->yielding_ms = 0;
    n->active = true;
    n->role = NODE_ACTIVE;
    if (n->queue != NULL) {
        wake_thread(n->queue);
    }
    n->o.wake(n->o.ctx);
    return 1;
}

static bool may_claim(const struct node *n, const struct shared_head *head)
{
    if (is_queue(n)) {
        return has_lease(n->history);
    }
    /* The owner paces its heartbeats, and serves reads, by its own setting. */
    uint64_t wait_ms = head->takeover_ms > n->o.takeover_ms ? head->takeover_ms : n->o.takeover_ms;
    return (head->vacant || now_ms() - n->beat_seen_ms >= wait_ms) &&
           (n->queue == NULL || n->queue->up_to_date);
}

/* For an up-to-date standby. One with an obstacle claims only what no other standby wants. */
static int offer_or_claim(struct node *n, const struct shared_head *head, struct err *e)
{
    bool able = !is_stuck(n), hindered = n->obstacle != NULL;
    bool claim = able && may_claim(n, head);
    bool waited = has_lasted(n, claim && hindered, HEAD_START_MS);
    if (claim && hindered) {
        int r = waited ? shared_log_has_offer(n->o.log, e) : 1;
        if (r != 0) {
            return r < 0 ? r : 0;
        }
    }
    if (claim) {
        return shared_log_claim(n->o.log, head->beat, n->o.takeover_ms, e);
    }
    if (is_queue(n) || !able || hindered || (n->queue != NULL && !n->queue->up_to_date) ||
        now_ms() - n->offered_ms < OFFER_MS) {
        return 0;
    }
    n->offered_ms = now_ms();
    return shared_log_offer(n->o.log, e);
}

static int standby_step(struct node *n, struct err *e)
{
    struct shared_head head;
    int r = shared_log_head(n->o.log, &head, e);
    if (r == 0 && head.capture != (n->o.queue != NULL)) {
        r = err_set(e, ERR_UNSUPPORTED, "instance \"%s\" now captures events; restart this node",
                    n->o.log->instance);
    }
    if (r == 0 && is_queue(n)) {
        r = queue_copy_prepare(n->o.queue, &n->stop, e);
    }
    n->at = position(n);
    if (r == 0 && !n->compared) {
        r = compare(n, e);
    }
    if (r != 0) {
        return r;
    }
    if (n->beat_seen_ms == 0 || head.beat != n->beat) {
        n->beat = head.beat;
        n->beat_seen_ms = now_ms();
    }
    uint64_t lag = head.confirmed > n->at.events ? head.confirmed - n->at.events : 0;
    metric_set(is_queue(n) ? METRIC_CLUSTER_QUEUE_LAG : METRIC_CLUSTER_LAG, lag);
    if (lag > 0) {
        n->up_to_date = false;
        r = import(n, head.confirmed, e);
    }
    if (r >= 0 && is_queue(n) && n->at.events >= head.confirmed) {
        r = queue_copy_check(n->o.queue, e);
    }
    n->up_to_date = lag == 0 && r == 0;
    if (!n->up_to_date) {
        return r < 0 ? r : n->at.events < head.confirmed;
    }
    if (head.ours) {
        return finish_takeover(n, e);
    }
    return offer_or_claim(n, &head, e);
}

/* The new owner may have started from a log that lost events, which only this node can notice. */
static int deposed(struct node *n, struct err *e)
{
    struct shared_head head;
    n->serve_until_ms = 0;
    int r = shared_log_head(n->o.log, &head, e);
    r = r != 0 ? r : compare(n, e);
    return r != 0
               ? r
               : err_set(
                     e, ERR_LOCKED,
                     "another node has taken over instance \"%s\"; restart this one as a standby",
                     n->o.log->instance);
}

/* Returns 1 once the log is confirmed to be ours and to end with `group`, and 0 to try again. */
static int replicate(struct node *n, const struct journal_span *group, struct err *e)
{
    struct journal_position end;
    if (group->lines.len > 0 && !n->unknown) {
        int appended = shared_log_append(n->o.log, &n->at, group, e);
        n->unknown = appended != 1;
        return appended;
    }
    int r = shared_log_beat(n->o.log, n->at.events, &end, e);
    if (r <= 0) {
        return r < 0 ? r : deposed(n, e);
    }
    n->unknown = false;
    if (journal_position_equal(&end, &group->end)) {
        return 1;
    }
    return journal_position_equal(&end, &n->at) ? 0 : diverged(n, e);
}

/* Ends the node, which releases the log, if it has an obstacle and a standby has none. */
static int hand_over(struct node *n, struct err *e)
{
    const char *obstacle = n->obstacle;
    int r = has_lasted(n, obstacle != NULL, OBSTACLE_MS) ? shared_log_has_offer(n->o.log, e) : 0;
    if (r <= 0) {
        return r;
    }
    return err_set(e, ERR_IO,
                   "this node has handed instance \"%s\" over because %s; restart it as a standby",
                   n->o.log->instance, obstacle);
}

static int active_step(struct node *n, struct err *e)
{
    bool submitted = n->group_state == GROUP_SUBMITTED;
    struct journal_span group = submitted ? n->group : (struct journal_span){.end = n->at};
    uint64_t started_ms = 0;
    int r = 0;
    if (!submitted && is_stuck(n)) {
        return 0;
    }
    while (r == 0 && !n->stop) {
        started_ms = now_ms();
        r = replicate(n, &group, e);
    }
    if (r <= 0) {
        return r;
    }
    n->at = group.end;
    n->serve_until_ms = started_ms + n->o.takeover_ms / 2;
    if (submitted) {
        n->group_state = GROUP_CONFIRMED;
        n->o.wake(n->o.ctx);
    }
    return hand_over(n, e);
}

/* Returns 1 while the journal cannot take part yet. */
static int tend_journal(struct node *n, struct err *e)
{
    struct journal_status journal;
    if (n->role == NODE_STANDBY) {
        journal_tick(n->o.journal);
    } else {
        row_eraser_tick(n->eraser);
    }
    journal_get_status(n->o.journal, &journal);
    if (journal.poisoned || journal.no_space) {
        return err_set(e, ERR_IO, "this node cannot write its journal: %s", journal.cause);
    }
    return journal.indexing;
}

static int step(struct node *n, struct err *e)
{
    int r = is_queue(n) ? 0 : tend_journal(n, e);
    r = r != 0 ? r : pg_connect(&n->o.log->pg, e);
    if (r != 0) {
        return r < 0 ? r : 0;
    }
    return n->role == NODE_STANDBY ? standby_step(n, e) : active_step(n, e);
}

/* Missing replicas are the usual cause of a lock timeout. And a standby's reads succeed without
 * them, which does not show that an outage is over. */
static int blame_replicas(struct node *n, int r, struct err *e)
{
    struct err found = {0};
    bool locked = r == ERR_CONNECT && n->o.log->pg.lock_timed_out;
    bool recovering = r >= 0 && n->error.code != 0 && n->role == NODE_STANDBY;
    n->o.log->pg.lock_timed_out = false;
    if ((locked || recovering) && pg_check_replicas(&n->o.log->pg, &found) != 0) {
        *e = found;
        return found.code;
    }
    return r;
}

static void pause_thread(struct node *n, uint64_t limit_ms)
{
    uint64_t tenth_ms = n->o.takeover_ms / 10;
    uint64_t count;
    if (os_poll_in(n->wake_fd, (int)(tenth_ms < limit_ms ? tenth_ms : limit_ms)) > 0) {
        (void)os_read(n->wake_fd, &count, sizeof count);
    }
}

static void *run(void *ctx)
{
    struct node *n = ctx;
    while (!n->stop && n->role != NODE_ENDED) {
        struct err e = {0};
        int r = blame_replicas(n, step(n, &e), &e);
        bool retry = r == ERR_CONNECT || r == ERR_REFUSED || r == ERR_NOT_READY;
        if (retry && strcmp(e.text, n->error.text) != 0) {
            log_line(LOG_WARN, "cluster", "retrying: %s", e.text);
        } else if (r >= 0 && n->error.code != 0) {
            log_line(LOG_INFO, "cluster", "PostgreSQL is available again");
        }
        mutex_lock(&n->lock);
        n->error = r < 0 ? e : (struct err){0};
        mutex_unlock(&n->lock);
        if (retry) {
            metric_add(METRIC_CLUSTER_FAILURES, 1);
            n->compared = false; /* the next connection may reach another primary */
            n->up_to_date = false;
            n->beat_seen_ms = 0; /* the owner may have had the same outage */
            n->yielding_ms = 0;
            pause_thread(n, POLL_MS_MAX);
        } else if (r == 0) {
            pause_thread(n, n->role == NODE_ACTIVE ? HEARTBEAT_MS_MAX : POLL_MS_MAX);
        } else if (r < 0) {
            n->role = NODE_ENDED;
            n->o.wake(n->o.ctx);
        }
    }
    /* Only an owner has a reason to reconnect. The queue is claimed without a wait anyway. */
    if (!is_queue(n) &&
        (n->serve_until_ms == 0 || pg_connect(&n->o.log->pg, &(struct err){0}) == 0)) {
        shared_log_release(n->o.log);
    }
    return NULL;
}

static void submit_entry(void *ctx, struct slice entry, const struct log_position *end)
{
    struct node *n = ctx;
    struct journal_span span = {.lines = entry, .end.events = end->entries};
    memcpy(span.end.head, end->hash, SHA256_LEN);
    node_submit(n->queue, &span);
}

static bool take_entry_confirmation(void *ctx)
{
    return node_take_confirmation(((struct node *)ctx)->queue);
}

static bool is_current(void *ctx)
{
    return node_serving(ctx);
}

static uint64_t entries_wanted(void *ctx)
{
    return ((const struct node *)ctx)->o.queue->entries_wanted;
}

static int make_node(const struct node_options *options, bool member, struct node **out)
{
    struct shared_log *log = options->log;
    struct node *n = malloc(sizeof *n);
    if (n == NULL) {
        return -ENOMEM;
    }
    *n = (struct node){
        .o = *options,
        .store_log = {submit_entry, take_entry_confirmation, is_current, entries_wanted, n},
        .wake_fd = os_eventfd(),
        .lock = PTHREAD_MUTEX_INITIALIZER,
        .member = member};
    *out = n;
    node_note_progress(n);
    /* An owner should replace a dead connection before a standby replaces the owner. */
    int third_ms = (int)(options->takeover_ms / 3);
    if (third_ms < log->pg.timeout_ms) {
        log->pg.timeout_ms = third_ms > PG_TIMEOUT_MS_MIN ? third_ms : PG_TIMEOUT_MS_MIN;
    }
    return n->wake_fd < 0 ? n->wake_fd : os_random(log->owner, sizeof log->owner);
}

static int start_thread(struct node *n, const char *name)
{
    int r = thread_start(&n->thread, name, run, n);
    n->started = r == 0;
    return r;
}

/* A database with a position holds only confirmed entries, so the queue's node is a member. */
static int start_queue(struct node *n, struct err *e)
{
    struct node_options options = n->o;
    options.log = &options.queue->log;
    int r = make_node(&options, true, &n->queue);
    if (r < 0) {
        return err_os(e, r, "start", "the queue's thread");
    }
    n->queue->history = n;
    r = snapshot_keeper_start(options.queue, &n->active, &n->snapshots, e);
    if (r != 0) {
        return r;
    }
    r = start_thread(n->queue, "cluster-queue");
    return r < 0 ? err_os(e, r, "start", "the queue's thread") : 0;
}

int node_start(const struct node_options *options, struct node **out, struct err *e)
{
    struct node *n = NULL;
    int member = membership_check(options->data, options->log->instance, e);
    if (member < 0) {
        return member;
    }
    log_line(LOG_INFO, "cluster", "standby for instance \"%s\"", options->log->instance);
    int r = make_node(options, member == 1, &n);
    if (r < 0) {
        r = err_os(e, r, "start", "the cluster thread");
    } else {
        n->obstacle = options->obstacle;
        r = options->queue != NULL ? start_queue(n, e) : 0;
    }
    if (r == 0 && n != NULL) {
        n->eraser = row_eraser_new(options->journal, options->log);
        r = n->eraser == NULL ? -ENOMEM : start_thread(n, "cluster");
        r = r < 0 ? err_os(e, r, "start", "the cluster thread") : 0;
    }
    if (r != 0 && n != NULL) {
        int ended = node_stop(n, e);
        r = ended != 0 ? ended : r;
        n = NULL;
    }
    *out = n;
    return r;
}

static void stop_thread(struct node *n)
{
    if (n != NULL && n->started) {
        n->stop = true;
        wake_thread(n);
        thread_join(n->thread);
    }
}

static int free_node(struct node *n, int r, struct err *e)
{
    if (r == 0 && n->role == NODE_ENDED) {
        *e = n->error;
        r = e->code;
    }
    if (n->wake_fd >= 0) {
        (void)os_close(n->wake_fd);
    }
    free(n);
    return r;
}

/* The queue stops first, because releasing the history lets a standby in. */
int node_stop(struct node *n, struct err *e)
{
    struct node *queue = n->queue;
    stop_thread(queue);
    stop_thread(n);
    snapshot_keeper_stop(n->snapshots);
    row_eraser_free(n->eraser);
    int r = free_node(n, 0, e);
    return queue != NULL ? free_node(queue, r, e) : r;
}

enum node_role node_role(const struct node *n)
{
    enum node_role own = n->role, queue = n->queue != NULL ? n->queue->role : own;
    return own == queue                               ? own
           : own == NODE_ENDED || queue == NODE_ENDED ? NODE_ENDED
                                                      : NODE_STANDBY;
}

bool node_serving(const struct node *n)
{
    return has_lease(n) && (n->queue == NULL || has_lease(n->queue));
}

const struct store_log *node_store_log(const struct node *n)
{
    return n->queue != NULL ? &n->store_log : NULL;
}

static void copy_error(struct node *n, struct node_status *out)
{
    mutex_lock(&n->lock);
    (void)snprintf(out->error, sizeof out->error, "%s", n->error.text);
    mutex_unlock(&n->lock);
}

void node_get_status(struct node *n, struct node_status *out)
{
    out->instance = n->o.log->instance;
    out->state = node_role(n) == NODE_STANDBY ? "standby"
                 : node_serving(n)            ? "active"
                                              : "unavailable";
    out->capture = n->queue != NULL;
    copy_error(n, out);
    if (out->capture && out->error[0] == '\0') {
        copy_error(n->queue, out);
    }
}

void node_get_erasures(struct node *n, struct erasure_progress *out)
{
    row_eraser_get_progress(n->eraser, out);
}

void node_note_progress(struct node *n)
{
    n->progress_due_ms = now_ms() + patience_ms(n);
}

void node_note_opening(struct node *n)
{
    n->progress_due_ms = now_ms() + OPENING_FACTOR * patience_ms(n);
}

void node_set_obstacle(struct node *n, const char *obstacle)
{
    n->obstacle = obstacle;
}

void node_submit(struct node *n, const struct journal_span *group)
{
    ensure(n->group_state == GROUP_NONE);
    n->group = *group;
    n->group_state = GROUP_SUBMITTED;
    wake_thread(n);
}

bool node_take_confirmation(struct node *n)
{
    enum group_state confirmed = GROUP_CONFIRMED;
    return atomic_compare_exchange_strong(&n->group_state, &confirmed, GROUP_NONE);
}
