/* A commit is posted to the event loop, which submits it to the store and signals its result.
 *
 * worker_stop may run after the loop has ended. It finishes a submitted commit itself and abandons
 * a posted one. The loop then still holds a pointer to the worker, so its callback frees it. */
#include "worker/worker.h"

#include <stdio.h>
#include <stdlib.h>
#include <time.h>

#include "base/backoff.h"
#include "base/log.h"
#include "base/metrics.h"
#include "base/thread.h"
#include "http/pool.h"
#include "os/os.h"

#define BACKOFF_MIN_MS 1000u
#define BACKOFF_MAX_MS 30000u
#define OUTAGE_POLL_MS 100u

enum commit_state { COMMIT_NONE, COMMIT_POSTED, COMMIT_SUBMITTED };

struct worker {
    struct store_job job; /* first, so that a job pointer is a worker pointer */
    struct http_job post;
    struct worker_options options;
    struct store_reader *reader;
    pthread_t thread;
    atomic_bool stop;
    atomic_bool notified; /* since the latest step began */
    uint64_t failures;
    worker_job_fn *run;
    void *run_ctx;

    pthread_mutex_t lock; /* guards the rest; no other lock is taken under it */
    pthread_cond_t changed;
    enum commit_state commit;
    struct err commit_result;
    bool woken;
    char error[WORKER_ERROR_BYTES];
};

static void free_worker(struct worker *w)
{
    cond_destroy(&w->changed);
    mutex_destroy(&w->lock);
    free(w);
}

/* ---- commits ---- */

static int run_job(struct store_job *job, struct store *s, struct err *e)
{
    struct worker *w = (struct worker *)job;

    return w->run(w->run_ctx, s, e);
}

static void job_done(struct store_job *job, int code, const struct err *e)
{
    struct worker *w = (struct worker *)job;

    if (code == STORE_AGAIN) {
        return;
    }
    mutex_lock(&w->lock);
    w->commit_result = code < 0 ? *e : (struct err){0};
    w->commit_result.code = code;
    w->commit = COMMIT_NONE;
    cond_signal(&w->changed);
    mutex_unlock(&w->lock);
}

static void submit_job(void *ctx)
{
    struct worker *w = ctx;

    if (atomic_load(&w->stop)) {
        free_worker(w);
        return;
    }
    mutex_lock(&w->lock);
    w->commit = COMMIT_SUBMITTED;
    mutex_unlock(&w->lock);
    store_submit(w->options.store, &w->job);
}

static enum commit_state commit_state(struct worker *w)
{
    mutex_lock(&w->lock);
    enum commit_state state = w->commit;
    mutex_unlock(&w->lock);
    return state;
}

int worker_commit(struct worker *w, worker_job_fn *run, void *ctx, struct err *e)
{
    if (atomic_load(&w->stop)) {
        return err_set(e, ERR_NOT_READY, "the server is stopping");
    }
    w->run = run;
    w->run_ctx = ctx;
    w->post = (struct http_job){.done = submit_job, .ctx = w};
    mutex_lock(&w->lock);
    w->commit = COMMIT_POSTED;
    err_set(&w->commit_result, ERR_NOT_READY, "the server is stopping");
    mutex_unlock(&w->lock);
    http_post_job(w->options.server, &w->post);
    mutex_lock(&w->lock);
    while (w->commit == COMMIT_SUBMITTED ||
           (w->commit == COMMIT_POSTED && !atomic_load(&w->stop))) {
        cond_wait(&w->changed, &w->lock);
    }
    *e = w->commit_result;
    mutex_unlock(&w->lock);
    return e->code;
}

/* ---- the thread ---- */

static void wait_for(struct worker *w, uint64_t ms)
{
    uint64_t until_ns = ms == WORKER_IDLE ? 0 : os_clock_mono_ns() + ms * 1000000u;
    bool early = true;

    mutex_lock(&w->lock);
    while (early && !w->woken && !atomic_load(&w->stop)) {
        if (ms != WORKER_IDLE) {
            early = cond_wait_until(&w->changed, &w->lock, until_ns);
        } else if (atomic_load(&w->notified)) {
            break;
        } else {
            cond_wait(&w->changed, &w->lock);
        }
    }
    w->woken = false;
    mutex_unlock(&w->lock);
}

static void *thread_main(void *arg)
{
    struct worker *w = arg;

    while (!atomic_load(&w->stop)) {
        if (w->options.store != NULL && !store_is_current(w->options.store)) {
            wait_for(w, OUTAGE_POLL_MS);
            continue;
        }
        atomic_store(&w->notified, false);
        wait_for(w, w->options.step(w, w->options.ctx));
    }
    return NULL;
}

int worker_start(const struct worker_options *options, struct worker **out, struct err *e)
{
    struct worker *w = malloc(sizeof *w);
    enum store_weight weight = options->small_commits ? STORE_SMALL : STORE_BACKGROUND;

    if (w == NULL) {
        return err_set(e, ERR_NO_MEMORY, "out of memory for the %s worker", options->name);
    }
    *w = (struct worker){.job = {.run = run_job, .done = job_done, .weight = weight},
                         .options = *options,
                         .lock = PTHREAD_MUTEX_INITIALIZER,
                         .changed = PTHREAD_COND_INITIALIZER};
    int r = store_reader_open(options->data, &w->reader, e);
    if (r == 0) {
        int failed = thread_start(&w->thread, options->name, thread_main, w);
        r = failed == 0 ? 0 : err_os(e, failed, "pthread_create", options->name);
    }
    if (r != 0) {
        store_reader_close(w->reader);
        free_worker(w);
        return r;
    }
    *out = w;
    return 0;
}

void worker_stop(struct worker *w)
{
    if (w == NULL) {
        return;
    }
    atomic_store(&w->stop, true);
    worker_wake(w);
    while (commit_state(w) == COMMIT_SUBMITTED) {
        (void)store_turn(w->options.store);
    }
    thread_join(w->thread);
    store_reader_close(w->reader);
    if (w->commit != COMMIT_POSTED) {
        free_worker(w);
    }
}

void worker_wake(struct worker *w)
{
    if (w != NULL) {
        mutex_lock(&w->lock);
        w->woken = true;
        cond_signal(&w->changed);
        mutex_unlock(&w->lock);
    }
}

void worker_notify(struct worker *w)
{
    if (!atomic_exchange(&w->notified, true)) {
        mutex_lock(&w->lock);
        cond_signal(&w->changed);
        mutex_unlock(&w->lock);
    }
}

struct store_reader *worker_reader(struct worker *w)
{
    return w->reader;
}

const atomic_bool *worker_cancel(struct worker *w)
{
    return &w->stop;
}

/* ---- failures ---- */

uint64_t worker_failed(struct worker *w, const char *text)
{
    mutex_lock(&w->lock);
    bool changed = strncmp(w->error, text, sizeof w->error - 1) != 0;
    (void)snprintf(w->error, sizeof w->error, "%s", text);
    mutex_unlock(&w->lock);
    metric_add(METRIC_WORKER_FAILURES, 1);
    if (changed && !atomic_load(&w->stop)) {
        log_line(LOG_WARN, w->options.name, "%s", text);
    }
    return backoff_ms(++w->failures, BACKOFF_MIN_MS, BACKOFF_MAX_MS);
}

void worker_succeeded(struct worker *w)
{
    w->failures = 0;
    mutex_lock(&w->lock);
    w->error[0] = '\0';
    mutex_unlock(&w->lock);
}

void worker_error(struct worker *w, char out[WORKER_ERROR_BYTES])
{
    mutex_lock(&w->lock);
    memcpy(out, w->error, sizeof w->error);
    mutex_unlock(&w->lock);
}
