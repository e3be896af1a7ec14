/* All state is in PostgreSQL, so any node can continue after any interruption. The thread has its
 * own connection, and closes it to release the lock. */
#include "cluster/snapshot_keeper.h"

#include <stdlib.h>
#include <sys/param.h>

#include "base/problem.h"
#include "base/thread.h"
#include "cluster/snapshot.h"
#include "os/os.h"

#define DAY_SECONDS        86400u
#define ERASURE_SECONDS    3600u /* between snapshots that only erasures need */
#define LOG_BYTES_MIN      (UINT64_C(1) << 30)
#define STEP_MS            1000
#define STEPS_PER_SIZE     60 /* measuring the log reads all of its rows */
#define STEPS_AFTER_TRY    30
#define ACTIVE_STEPS       5 /* that the active node leaves to the standbys */
#define REQUEST_POLL_MS    200
#define REQUEST_IDLE_POLLS 300

static const struct problem_kind failing = {
    .code = "cluster_snapshot_failing",
    .title = "The queue's log in PostgreSQL is not being pruned",
    .remedy = "Fix the cause given here; the node retries by itself. Until a node has written a "
              "snapshot, the log grows and keeps deleted data, and new standbys start slowly."};

struct snapshot_keeper {
    struct queue_copy *queue;
    const atomic_bool *active;
    struct shared_log log;
    pthread_t thread;
    atomic_bool stop;
    int wake_fd;
    uint64_t steps, retry_step, due_steps;
    uint64_t log_bytes, measured_entries;
};

/* With `factor` times the limits. */
static bool is_due(const struct snapshot_keeper *k, const struct snapshot *s, unsigned factor)
{
    uint64_t bytes = s->bytes > LOG_BYTES_MIN ? s->bytes : LOG_BYTES_MIN;

    return s->confirmed > s->entries &&
           (s->age_seconds >= factor * DAY_SECONDS || k->log_bytes > factor * bytes);
}

/* Returns 1 if another node is at work. */
static int replace_and_prune(struct snapshot_keeper *k, const struct snapshot *seen, bool replace,
                             struct err *e)
{
    struct snapshot s;
    int r = snapshot_lock(&k->log, e);

    if (r <= 0) {
        return r < 0 ? r : 1;
    }
    r = snapshot_latest(&k->log, &s, e);
    if (r == 0 && replace && s.entries == seen->entries) {
        uint64_t needed = s.wanted > s.entries ? s.wanted : s.entries + 1;
        r = queue_copy_upload(k->queue, &k->log, needed, &k->stop, e);
        k->retry_step = r == 0 ? k->steps + ACTIVE_STEPS + 2 : 0; /* this node is behind */
    }
    r = r < 0 ? r : snapshot_prune(&k->log, &k->stop, e);
    pg_close(&k->log.pg);
    return r;
}

static int step(struct snapshot_keeper *k, struct err *e)
{
    struct snapshot s;
    int r = pg_connect(&k->log.pg, e);

    r = r != 0 ? r : snapshot_latest(&k->log, &s, e);
    if (r == 0 && (k->steps % STEPS_PER_SIZE == 0 || s.entries != k->measured_entries)) {
        k->measured_entries = s.entries;
        r = snapshot_log_bytes(&k->log, &k->log_bytes, e);
    }
    if (r == 0 && k->queue->erased_entries > MAX(s.entries, s.wanted) &&
        s.age_seconds >= ERASURE_SECONDS) {
        r = snapshot_want(&k->log, &s.wanted, e);
    }
    if (r != 0) {
        return r;
    }
    k->queue->entries_wanted = s.wanted;
    bool due = is_due(k, &s, 1) || (s.wanted > s.entries && s.confirmed >= s.wanted);
    k->due_steps = due ? k->due_steps + 1 : 0;
    if (!due && !s.unpruned) {
        problem_clear(&failing, NULL);
        return 0;
    }
    bool replace = due && (!*k->active || k->due_steps > ACTIVE_STEPS);
    if (k->steps < k->retry_step || !(replace || s.unpruned)) {
        return 0;
    }
    r = replace_and_prune(k, &s, replace, e);
    if (r > 0 && is_due(k, &s, 3) && k->due_steps > DAY_SECONDS / 24) {
        problem_raise(&failing, "", "another node began a snapshot and has not finished it");
    }
    return r < 0 ? r : 0;
}

static void *run(void *ctx)
{
    struct snapshot_keeper *k = ctx;

    for (; !k->stop; k->steps++) {
        struct err e = {0};
        int r = step(k, &e);

        if (r != 0) {
            k->retry_step = k->steps + (r == ERR_CONNECT ? ACTIVE_STEPS : STEPS_AFTER_TRY);
        }
        /* The node reports an outage, unless it hits only this work. */
        if (r != 0 && !k->stop && (k->due_steps > 0 || (r != ERR_CONNECT && r != ERR_REFUSED))) {
            problem_raise(&failing, "", "%s", e.text);
        }
        (void)os_poll_in(k->wake_fd, STEP_MS);
    }
    return NULL;
}

int snapshot_keeper_start(struct queue_copy *q, const atomic_bool *active,
                          struct snapshot_keeper **out, struct err *e)
{
    struct snapshot_keeper *k = malloc(sizeof *k);

    if (k == NULL) {
        return err_set(e, ERR_NO_MEMORY, "out of memory for the snapshot thread");
    }
    *k = (struct snapshot_keeper){
        .queue = q, .active = active, .log = shared_log_like(&q->log), .wake_fd = os_eventfd()};
    int r = k->wake_fd < 0 ? k->wake_fd : thread_start(&k->thread, "snapshots", run, k);
    if (r < 0) {
        if (k->wake_fd >= 0) {
            (void)os_close(k->wake_fd);
        }
        free(k);
        return err_os(e, r, "start", "the snapshot thread");
    }
    *out = k;
    return 0;
}

void snapshot_keeper_stop(struct snapshot_keeper *k)
{
    if (k == NULL) {
        return;
    }
    k->stop = true;
    (void)os_write(k->wake_fd, &(uint64_t){1}, sizeof(uint64_t));
    k->queue->file_wanted = true;
    thread_join(k->thread);
    shared_log_close(&k->log);
    (void)os_close(k->wake_fd);
    free(k);
}

int snapshot_keeper_request(struct shared_log *log, uint64_t *entries, struct err *e)
{
    struct snapshot s = {0};
    int r = snapshot_want(log, entries, e);

    for (unsigned idle = 0; r == 0; (void)os_poll(NULL, 0, REQUEST_POLL_MS)) {
        r = snapshot_latest(log, &s, e);
        if (r == 0 && s.entries >= *entries && !s.unpruned) {
            *entries = s.entries;
            return 0;
        }
        idle = s.locked ? 0 : idle + 1;
        if (r == 0 && idle > REQUEST_IDLE_POLLS) {
            r = err_set(e, ERR_NOT_READY,
                        "no node has written the snapshot; start one, or see `tallyman status` on "
                        "each. The request stays in place");
        }
    }
    return r;
}
