/* job: the server's background jobs, as their steps and other threads see them. Each is a row of
 * the table in jobs/jobs.c, which runs it.
 *
 * A step does a bounded piece of work that is safe to repeat. It reaches ClickHouse only through
 * job->clickhouse, which it moves from shard to shard where it must, and keeps its progress in
 * job->state. */
#ifndef WORKER_JOB_H
#define WORKER_JOB_H

#include "worker/worker.h"

/* Jobs start in this order, and stop in the opposite one. */
enum job_id {
    JOB_SHARDS,
    JOB_QUERY_TABLE,
    JOB_GUARD,
    JOB_MUTATIONS,
    JOB_PERSONS,
    JOB_RECONCILE,
    JOB_RETENTION,
    JOB_ENGINE_SPACE,
    JOB_READERS,
    JOB_RECEIPTS,
    JOB_RESTORED_UUIDS,
    JOB_ERASURES,
    JOB_ERASURE_PASSES,
    JOB_DELETIONS,
    JOB_PIPELINE_WATCH,
    JOB_PROBE,
    JOB_CHECKS,
    JOB_COUNT
};

enum job_flag {
    JOB_SENDS = 1 << 0,     /* writes projects' data, so a project's deletion waits for its step */
    JOB_AWAITED = 1 << 1,   /* `tallyman wait` needs it to finish the work that it had */
    JOB_ON_DEMAND = 1 << 2, /* works for requests, so jobs_wake includes it */
    JOB_CONNECTED = 1 << 3, /* keeps its connection to ClickHouse between steps */
    JOB_URGENT = 1 << 4     /* its commits go ahead of background work */
};

/* What the server lends to all jobs. A part that it lacks is NULL. */
struct job_env {
    const char *data;
    struct store *store;
    struct http_server *server;
    const struct clickhouse_options *clickhouse;
    struct sink *sink;
    struct readers *readers;
    struct capture *capture;
    struct pipelines *pipelines;
    struct artifact *tus;
    struct uploads *uploads;
    bool tiered;   /* old events move to a bucket */
    bool restored; /* an external ClickHouse may hold events from after the backup */
    uint64_t receipts_max, receipts_min_age_ms;
};

struct job_status {
    const char *name; /* NULL: this server does not run the job */
    unsigned flags;
    uint64_t begun, finished;         /* steps */
    uint64_t done_ns;                 /* the last one left no work from before this time, or 0 */
    char waiting[WORKER_ERROR_BYTES]; /* what the remaining work waits for, or "" */
    char error[WORKER_ERROR_BYTES];   /* until a step succeeds */
};

#define JOB_STATE_BYTES 1024
#define JOB_STATE(job, type) \
    ((void)sizeof(char[sizeof(type) <= JOB_STATE_BYTES ? 1 : -1]), (type *)(job)->state)

struct job {
    const char *name;
    const struct job_env *env;
    struct worker *worker;
    struct sqlite3 *db;        /* for reading; commit with worker_commit */
    struct script *clickhouse; /* events/clickhouse/script.h */
    struct deleter *deleter;   /* events/cleanup/deleter.h */
    void *state;               /* zeroed at the start; read it with JOB_STATE */
    struct buf kept;           /* more state, which the runner frees */
    /* A step may set these. By default the next one follows at once if work is left, and otherwise
     * after the job's interval. After an error, next_ms can only shorten the backoff. */
    uint64_t next_ms;
    char waiting[WORKER_ERROR_BYTES];
    uint64_t done_ns; /* with JOB_AGAIN: all remaining work arose after this monotonic time */
};

/* A step returns 0 if no work is left, one of these, or an error, which the status shows. */
#define JOB_AGAIN 1
#define JOB_RETRY 2 /* like JOB_AGAIN, but an earlier failure still stands */
typedef int job_step_fn(struct job *job, struct err *e);

/* Records what the remaining work waits for. Returns JOB_AGAIN. */
int job_waits(struct job *job, uint64_t next_ms, const char *what);
/* The time before which a step with this result has left no work. UINT64_MAX if it left none. */
uint64_t job_done_ns(const struct job *job, int result);

/* ---- any thread; a job that is not running is ignored ---- */

void job_wake(enum job_id id);
/* Wakes those that work on demand. */
void jobs_wake(void);
struct job_status job_status(enum job_id id);

/* ---- for the runner ---- */

/* A NULL worker ends the registration. */
void job_register(enum job_id id, struct worker *worker, const char *name, unsigned flags);
void job_note_begun(enum job_id id);
void job_note_finished(enum job_id id, uint64_t done_ns, const char *waiting);

#endif
