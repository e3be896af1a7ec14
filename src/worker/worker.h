/* worker: a background thread that repeats one step. The step may block, read SQLite through its
 * own connection, and commit through the event loop, so it can be written as sequential code. */
#ifndef SINK_WORKER_H
#define SINK_WORKER_H

#include <stdatomic.h>

#include "http/http.h"
#include "store/store.h"

#define WORKER_ERROR_BYTES 200
#define WORKER_IDLE        UINT64_MAX /* from a step: wait for worker_notify or worker_wake */

struct worker;

struct worker_options {
    const char *name; /* of the thread, and in the log; up to 15 bytes */
    const char *data; /* the data directory */
    struct store *store;
    struct http_server *server;
    /* Returns the milliseconds to wait before the next call, or WORKER_IDLE. */
    uint64_t (*step)(struct worker *worker, void *ctx);
    void *ctx;
    bool small_commits; /* they join the next transaction, ahead of background work */
};

/* ---- event loop ---- */
int worker_start(const struct worker_options *options, struct worker **out,
                 struct err *e) MUST_CHECK;
/* Cancels the step, joins the thread and frees the worker. NULL is allowed. */
void worker_stop(struct worker *w);

/* ---- any thread ---- */
/* Ends the current wait, or skips the next one. NULL is allowed. */
void worker_wake(struct worker *w);
/* Reports new work. It ends only a WORKER_IDLE wait, so a busy or failing worker keeps its pace. */
void worker_notify(struct worker *w);
/* The text of the latest worker_failed, or "" after worker_succeeded. */
void worker_error(struct worker *w, char out[WORKER_ERROR_BYTES]);

/* ---- inside a step ---- */
struct store_reader *worker_reader(struct worker *w);
/* Becomes true when the worker must stop. */
const atomic_bool *worker_cancel(struct worker *w);
/* Runs `run` as a background store job and waits for the commit. `run` may return STORE_AGAIN.
 * Returns 0, the job's error, or ERR_NOT_READY if the worker is stopping. */
typedef int worker_job_fn(void *ctx, struct store *s, struct err *e);
int worker_commit(struct worker *w, worker_job_fn *run, void *ctx, struct err *e) MUST_CHECK;
/* Records and logs a failure. Returns the backoff in milliseconds: 1 s, doubling up to 30 s. */
uint64_t worker_failed(struct worker *w, const char *text);
void worker_succeeded(struct worker *w);

#endif
