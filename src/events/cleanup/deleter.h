/* deleter: removes rows from ClickHouse for project deletions, retention and physical erasures. */
#ifndef CLEANUP_DELETER_H
#define CLEANUP_DELETER_H

#include "events/cleanup/replica_wait.h"
#include "events/table/removal.h"
#include "worker/job.h"

struct deletion {
    struct removal_request request;
    /* In this order; ends with NULL. Any but events_v2 may be missing. The session table
     * loses whole projects. */
    const char *const *tables;
    const struct buf *condition;
    /* Optional: appends " AND ..." to select the next rows of a table, or " AND 0" at its end. */
    int (*narrow)(void *ctx, const char *table, struct buf *condition, struct err *e);
    void *ctx;
    bool recurring;       /* it will run again, so replicas are asked only if it found rows */
    bool needs_processes; /* fail, instead of going on, if running inserts cannot be listed */
};

/* A job's deletions share this, and send one statement at a time to each shard. Zeros are always
 * correct. Times are monotonic. */
struct deleter {
    /* No later insert holds rows to delete. Zero it when a deletion's senders have finished. */
    uint64_t quiet_since_ns;
    struct deleter_shard {
        /* The statement in progress, unless table is NULL. */
        const char *table;
        struct buf condition;
        int64_t rows;
        unsigned generation; /* of events_v2 */
        uint64_t sent_ns, progress_ns, patience_ns;
        bool replicated, unconfirmed; /* there are replicas, and they have yet to confirm */
        struct replica_wait wait;
    } shard[SHARDS_MAX];
};

/* Returns 0 once no replica of any shard has such a row, JOB_AGAIN, or an error, which includes a
 * stall. The text of ERR_CONFLICT is safe to show to any project. `narrow` finds job->clickhouse
 * on the shard in question. */
int deleter_run(struct job *job, const struct deletion *deletion, struct err *e) MUST_CHECK;
/* Whether a statement in progress belongs to the deletion with this condition. */
bool deleter_is_running(const struct deleter *d, const struct buf *condition);
/* Stops waiting for those statements. */
void deleter_abandon(struct deleter *d, const struct buf *condition);
void deleter_free(struct deleter *d);

#endif
