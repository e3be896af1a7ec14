/* Each attempt starts from the last confirmed erasure, on a new connection. */
#include "cluster/row_eraser.h"

#include <stdio.h>
#include <stdlib.h>

#include "base/problem.h"
#include "base/thread.h"
#include "os/os.h"

#define PAUSE_NS UINT64_C(500000000)

static const struct problem_kind rows_stalled = {
    .code = "cluster_erasure_stalled",
    .title = "Payloads that should be erased are still in PostgreSQL",
    .remedy = "Make PostgreSQL and a synchronous replica available. The server retries."};

struct row_eraser {
    struct journal *journal;
    struct shared_log log;
    pthread_t thread;
    bool running;
    atomic_bool stop;
    pthread_mutex_t lock;
    pthread_cond_t stopping;
    struct erasure_progress progress; /* the thread changes it under the lock */
};

/* Rows are keyed by position, so a binary search finds the one that holds an id. The next id is
 * often in the following row, which is therefore tried first. */
static int erase_set(struct row_eraser *r, const struct erasure_ids *set, struct err *e)
{
    uint64_t events = journal_position(r->journal).events;
    uint64_t low = 1;
    uint64_t high = events;

    for (uint64_t at = 0, probe = 1; at < set->count;) {
        struct shared_row row = {0};
        if (atomic_load(&r->stop)) {
            return err_set(e, ERR_NOT_READY, "the server is stopping");
        }
        int code = low <= high ? shared_log_erase(&r->log, probe, set, &row, e)
                               : err_set(e, ERR_CORRUPT, "tm_entry lacks an event of an erasure");
        if (code != 0) {
            return code;
        }
        if (uuid_cmp(&set->ids[at], &row.first_id) < 0) {
            high = row.first - 1;
        } else {
            low = row.last + 1;
        }
        probe = low + (high + 1 - low) / 2;
        while (at < set->count && uuid_cmp(&set->ids[at], &row.first_id) >= 0 &&
               uuid_cmp(&set->ids[at], &row.last_id) <= 0) {
            at++;
            high = events;
            probe = low;
        }
    }
    return 0;
}

static int erase_next(struct row_eraser *r, struct uuid *cursor, struct err *e)
{
    struct erasure_ids set = {0};
    int code = pg_connect(&r->log.pg, e);

    code = code != 0 ? code : journal_collect_erasures(r->journal, cursor, &set, e);
    code = code != 0 ? code : erase_set(r, &set, e);
    free(set.ids);
    /* A row that was found blank may have been written by an attempt that no replica confirmed. */
    return code != 0 ? code : shared_log_confirm_erasure(&r->log, e);
}

static void *run(void *ctx)
{
    struct row_eraser *r = ctx;

    while (!atomic_load(&r->stop)) {
        struct erasure_progress local;
        struct uuid cursor = r->progress.applied;
        struct err e = {0};
        journal_get_erasures(r->journal, &local);
        int code = uuid_cmp(&local.requested, &cursor) > 0 ? erase_next(r, &cursor, &e) : 0;
        shared_log_close(&r->log);
        if (code == 0) {
            problem_clear(&rows_stalled, "");
        } else if (!atomic_load(&r->stop)) {
            problem_raise(&rows_stalled, "", "%s", e.text);
        }
        uint64_t deadline = os_clock_mono_ns() + PAUSE_NS;
        mutex_lock(&r->lock);
        r->progress.applied = code == 0 ? cursor : r->progress.applied;
        (void)snprintf(r->progress.error, sizeof local.error, "%.255s", code != 0 ? e.text : "");
        while (!atomic_load(&r->stop) && cond_wait_until(&r->stopping, &r->lock, deadline)) {
        }
        mutex_unlock(&r->lock);
    }
    return NULL;
}

struct row_eraser *row_eraser_new(struct journal *j, const struct shared_log *log)
{
    struct row_eraser *r = calloc(1, sizeof *r);

    if (r != NULL) {
        r->journal = j;
        r->log.pg = (struct pg){
            .url = log->pg.url, .password = log->pg.password, .timeout_ms = log->pg.timeout_ms};
        r->log.instance = log->instance;
        memcpy(r->log.owner, log->owner, sizeof log->owner);
        mutex_init(&r->lock);
        cond_init(&r->stopping);
    }
    return r;
}

void row_eraser_free(struct row_eraser *r)
{
    if (r == NULL) {
        return;
    }
    mutex_lock(&r->lock);
    atomic_store(&r->stop, true);
    cond_signal(&r->stopping);
    mutex_unlock(&r->lock);
    if (r->running) {
        thread_join(r->thread);
    }
    cond_destroy(&r->stopping);
    mutex_destroy(&r->lock);
    free(r);
}

void row_eraser_tick(struct row_eraser *r)
{
    struct erasure_progress local;

    if (!r->running) {
        journal_get_erasures(r->journal, &local);
        r->running =
            !uuid_is_zero(&local.requested) && thread_start(&r->thread, "erase-rows", run, r) == 0;
    }
}

void row_eraser_get_progress(struct row_eraser *r, struct erasure_progress *out)
{
    mutex_lock(&r->lock);
    *out = r->progress;
    mutex_unlock(&r->lock);
}
