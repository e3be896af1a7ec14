/* What a kind of pipeline implements, and what it can use on the pipeline's thread.
 *
 * The kind's step is called only while the pipeline is not paused or backing off, its grant holds
 * and its secrets can be decrypted. A step is sequential code and may block. To add a kind, list it
 * in run.c, and its operations in api/operations/pipelines.c. */
#ifndef PIPELINE_RUN_H
#define PIPELINE_RUN_H

#include "pipeline/pipelines.h"
#include "pipeline/relay.h"
#include "store/pipelines/pipelines.h"

#define PIPELINE_SECRETS_MAX    4
#define PIPELINE_BACKOFF_MAX_MS 3600000
struct pipeline_run {
    struct pipelines *all;
    struct sqlite3 *db;        /* read-only */
    const atomic_bool *cancel; /* true once the server stops */
    void *state;               /* the kind's; zeroed at first, and kept between steps */
    /* Valid during one step. */
    struct arena arena;
    struct pipeline row;
    struct slice secrets[PIPELINE_SECRETS_MAX]; /* in the kind's order; a NUL follows each */
    /* Before the next step; the step may change it. Any change to the pipeline or the clock ends
     * the wait. A new record in its source ends only WORKER_IDLE. */
    uint64_t wait_ms;

    /* Private. */
    struct pipeline_run *next;
    struct worker *worker, *self; /* the same worker, as the event loop and the thread know it */
    int64_t id;
    int64_t project, known_version; /* these and source belong to the event loop */
    const struct source *source;
    int channel;
    uint64_t key_failures;
    bool health_changed, sinks_paused;
    char error[sizeof((struct err){0}).text];
    atomic_bool finished;
};

struct pipeline_kind {
    const char *name;
    const char *secrets[PIPELINE_SECRETS_MAX];
    size_t state_size;
    /* An error is shown in the pipeline's status and the step is repeated soon, without counting
     * against the destination. ERR_GONE just ends the step. */
    int (*step)(struct pipeline_run *run, struct err *e);
};

/* ERR_GONE: the pipeline was changed, paused or deleted since the step began, or lost its grant.
 * Call it after reading ClickHouse, whose table may be incomplete during a pause. */
int pipeline_check_current(struct pipeline_run *run, struct err *e) MUST_CHECK;
/* Sends a request through the relay (see relay_exchange), unless pipeline_check_current fails. */
int pipeline_request(struct pipeline_run *run, const struct relay_request *request,
                     struct net_answer *response, struct err *e) MUST_CHECK;
/* Runs a store job, which may be NULL, and waits for it. ERR_GONE: the pipeline is deleted. */
int pipeline_commit(struct pipeline_run *run, worker_job_fn *job, void *ctx,
                    struct err *e) MUST_CHECK;

/* These take effect with the next commit, at the latest when the step ends. */
void pipeline_succeeded(struct pipeline_run *run);
void pipeline_clear_failure(struct pipeline_run *run);
/* Backs off for 1 s to 1 h, and at least retry_after_ms. Three days of failure pause it. */
void pipeline_failed(struct pipeline_run *run, const char *error, uint64_t retry_after_ms);
void pipeline_pause(struct pipeline_run *run, const char *reason, const char *error);
/* Sets the status text alone; "" clears it. */
void pipeline_set_error(struct pipeline_run *run, const char *error);
/* The same for a source that cannot be read, unless it only waits for the engine to start. */
void pipeline_set_read_error(struct pipeline_run *run, const struct err *e);

/* When to try again after so many failures in a row, as real time. */
int64_t pipeline_next_attempt_ms(int64_t failures, uint64_t retry_after_ms);
/* Decrypts the kind's secrets into run->secrets. ERR_CONFLICT: the key is missing or wrong. */
int pipeline_open_secrets(struct pipeline_run *run, const struct pipeline_kind *kind,
                          struct err *e) MUST_CHECK;

/* The worker's step; ctx is the run. */
uint64_t pipeline_run_step(struct worker *worker, void *ctx);

#endif
