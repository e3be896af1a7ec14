/* A commit is posted to the event loop, which submits it to the store and signals its result.
 *
 * worker_stop may run after the loop has ended. It finishes a submitted commit itself and abandons
 * a posted one. The loop then still holds a pointer to the worker, so its callback frees it. */
#include "worker/worker.h"

#include <pthread.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <time.h>

#include "base/ensure.h"
#include "base/log.h"
#include "base/metrics.h"
#include "http/pool.h"
#include "os/os.h"

#define BACKOFF_MIN_MS 1000u
#define BACKOFF_MAX_MS 30000u

enum commit_state { COMMIT_NONE, COMMIT_POSTED, COMMIT_SUBMITTED };

struct worker {
    struct store_job job; /* first, so that a job pointer is a worker pointer */
    struct http_job post;
    struct worker_options options;
    struct store_reader *reader;
    pthread_t thread;
    atomic_bool stop, fence;
    uint64_t backoff_ms;
    worker_job_fn *run;
    void *run_ctx;

    pthread_mutex_t lock; /* guards the rest; no other lock is taken under it */
    pthread_cond_t changed;
    enum commit_state commit;
    struct err commit_result;
    bool woken;
    char error[WORKER_ERROR_BYTES];
};

static void lock(struct worker *w)
{
    int r = pthread_mutex_lock(&w->lock);
    ensure(r == 0);
}

static void unlock(struct worker *w)
{
    int r = pthread_mutex_unlock(&w->lock);
    ensure(r == 0);
}

static void free_worker(struct worker *w)
{
    (void)pthread_cond_destroy(&w->changed);
    (void)pthread_mutex_destroy(&w->lock);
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
    lock(w);
    w->commit_result = code < 0 ? *e : (struct err){0};
    w->commit_result.code = code;
    w->commit = COMMIT_NONE;
    (void)pthread_cond_signal(&w->changed);
    unlock(w);
}

static void submit_job(void *ctx)
{
    struct worker *w = ctx;

    if (atomic_load(&w->stop)) {
        free_worker(w);
        return;
    }
    lock(w);
    w->commit = COMMIT_SUBMITTED;
    unlock(w);
    store_submit(w->options.store, &w->job);
}

static enum commit_state commit_state(struct worker *w)
{
    lock(w);
    enum commit_state state = w->commit;
    unlock(w);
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
    lock(w);
    w->commit = COMMIT_POSTED;
    err_set(&w->commit_result, ERR_NOT_READY, "the server is stopping");
    unlock(w);
    http_post_job(w->options.server, &w->post);
    lock(w);
    while (w->commit == COMMIT_SUBMITTED ||
           (w->commit == COMMIT_POSTED && !atomic_load(&w->stop))) {
        (void)pthread_cond_wait(&w->changed, &w->lock);
    }
    *e = w->commit_result;
    unlock(w);
    return e->code;
}

/* ---- the thread ---- */

static void wait_for(struct worker *w, uint64_t ms)
{
    uint64_t until_ns = os_clock_mono_ns() + ms * 1000000u;
    const struct timespec until = {.tv_sec = (time_t)(until_ns / 1000000000u),
                                   .tv_nsec = (long)(until_ns % 1000000000u)};
    int r = 0;

    lock(w);
    while (r == 0 && !w->woken && !atomic_load(&w->stop)) {
        r = pthread_cond_clockwait(&w->changed, &w->lock, CLOCK_MONOTONIC, &until);
    }
    w->woken = false;
    unlock(w);
}

static void *thread_main(void *arg)
{
    struct worker *w = arg;

    (void)pthread_setname_np(pthread_self(), w->options.name);
    while (!atomic_load(&w->stop)) {
        atomic_store(&w->fence, false);
        wait_for(w, w->options.step(w, w->options.ctx));
    }
    return NULL;
}

int worker_start(const struct worker_options *options, struct worker **out, struct err *e)
{
    struct worker *w = malloc(sizeof *w);
    enum store_weight weight = options->small_commits ? STORE_SMALL : STORE_BACKGROUND;
    sigset_t all, before;

    if (w == NULL) {
        return err_set(e, ERR_NO_MEMORY, "out of memory for the %s worker", options->name);
    }
    *w = (struct worker){.job = {.run = run_job, .done = job_done, .weight = weight},
                         .options = *options,
                         .lock = PTHREAD_MUTEX_INITIALIZER,
                         .changed = PTHREAD_COND_INITIALIZER};
    int r = store_reader_open(options->data, &w->reader, e);
    if (r == 0) {
        (void)sigfillset(&all);
        (void)pthread_sigmask(SIG_SETMASK, &all, &before);
        int failed = pthread_create(&w->thread, NULL, thread_main, w);
        (void)pthread_sigmask(SIG_SETMASK, &before, NULL);
        r = failed == 0 ? 0 : err_os(e, -failed, "pthread_create", options->name);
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
    int r = pthread_join(w->thread, NULL);
    ensure(r == 0);
    store_reader_close(w->reader);
    if (w->commit != COMMIT_POSTED) {
        free_worker(w);
    }
}

void worker_wake(struct worker *w)
{
    if (w != NULL) {
        lock(w);
        w->woken = true;
        (void)pthread_cond_signal(&w->changed);
        unlock(w);
    }
}

void worker_fence(struct worker *w)
{
    if (w != NULL) {
        atomic_store(&w->fence, true);
        worker_wake(w);
    }
}

bool worker_passed_fence(struct worker *w)
{
    return w == NULL || !atomic_load(&w->fence);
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
    lock(w);
    bool changed = strncmp(w->error, text, sizeof w->error - 1) != 0;
    (void)snprintf(w->error, sizeof w->error, "%s", text);
    unlock(w);
    metric_add(METRIC_WORKER_FAILURES, 1);
    if (changed && !atomic_load(&w->stop)) {
        log_line(LOG_WARN, w->options.name, "%s", text);
    }
    uint64_t next_ms = w->backoff_ms == 0 ? BACKOFF_MIN_MS : w->backoff_ms * 2;
    w->backoff_ms = next_ms < BACKOFF_MAX_MS ? next_ms : BACKOFF_MAX_MS;
    return w->backoff_ms;
}

void worker_succeeded(struct worker *w)
{
    w->backoff_ms = 0;
    lock(w);
    w->error[0] = '\0';
    unlock(w);
}

void worker_error(struct worker *w, char out[WORKER_ERROR_BYTES])
{
    lock(w);
    memcpy(out, w->error, sizeof w->error);
    unlock(w);
}
