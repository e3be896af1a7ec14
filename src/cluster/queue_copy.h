/* queue_copy: a node's tallyman.sqlite as a copy of the queue's log, which is the log of the
 * instance's name with "/queue" appended. There, `events` counts entries. */
#ifndef CLUSTER_QUEUE_COPY_H
#define CLUSTER_QUEUE_COPY_H

#include <pthread.h>

#include "cluster/shared_log.h"
#include "store/replication/replica.h"

#define QUEUE_NAME_BYTES 80

struct queue_copy {
    struct replica replica;
    char name[QUEUE_NAME_BYTES];
    struct shared_log log;
    /* Held while a snapshot is read from the file, and while the file is replaced or opened. */
    pthread_mutex_t file_lock;
    atomic_bool file_wanted;         /* the reader must let go */
    _Atomic uint64_t entries_wanted; /* for a requested snapshot */
    bool outrun;                     /* the log no longer continues the database */
    bool loaded;                     /* a snapshot, which had loaded_entries */
    uint64_t loaded_entries;
    _Atomic uint64_t erased_entries; /* set on the active node, from node_state_erased */
    /* Fails if this node could not serve the database. Optional. */
    int (*check)(const void *ctx, struct sqlite3 *db, struct err *e);
    const void *check_ctx;
    uint64_t next_check_ns;
};

/* `history` is the instance's log, whose settings are borrowed. */
void queue_copy_init(struct queue_copy *q, const char *data, const struct shared_log *history);
/* Opens the replica. Needs the data directory's lock. ERR_REFUSED: see replica_open. */
int queue_copy_open(struct queue_copy *q, struct err *e) MUST_CHECK;
void queue_copy_close(struct queue_copy *q);
void queue_copy_lock(struct queue_copy *q);
void queue_copy_unlock(struct queue_copy *q);

/* ---- for the thread of a standby ---- */
/* Loads the latest snapshot if one is needed. Returns 1 if it did. */
int queue_copy_prepare(struct queue_copy *q, const atomic_bool *cancel, struct err *e) MUST_CHECK;
/* Runs q->check, at most once a second. Call it when the database has caught up. */
int queue_copy_check(struct queue_copy *q, struct err *e) MUST_CHECK;
struct journal_position queue_copy_position(const struct queue_copy *q);
/* Applies an entry, or notes that a snapshot is needed. The log must be known to contain the
 * present position, so an entry that does not continue it is damaged. */
int queue_copy_import(struct queue_copy *q, const struct journal_span *entry,
                      struct err *e) MUST_CHECK;

/* ---- snapshots ---- */
/* Uploads one if the database has at least `entries_min` entries. Returns 1 if it did. */
int queue_copy_upload(struct queue_copy *q, struct shared_log *log, uint64_t entries_min,
                      const atomic_bool *cancel, struct err *e) MUST_CHECK;
/* Adds capture to an instance, from the database of a stopped server. Run it again to resume. */
int queue_copy_adopt(struct queue_copy *q, struct shared_log *history, struct err *e) MUST_CHECK;

#endif
