/* snapshot: a copy of tallyman.sqlite in PostgreSQL, from which the queue's log goes on.
 *
 * tm_snapshot_chunk holds the file in compressed pieces. The instance's one row of tm_snapshot
 * names the complete copy, and writing it is the commit. `log` is always the queue's log. */
#ifndef CLUSTER_SNAPSHOT_H
#define CLUSTER_SNAPSHOT_H

#include <stdatomic.h>

#include "cluster/shared_log.h"

struct snapshot {
    uint64_t entries; /* of the log, which it contains */
    uint64_t bytes, age_seconds;
    uint8_t sha256[SHA256_LEN];
    uint64_t wanted;    /* entries that a requested snapshot must contain */
    uint64_t confirmed; /* entries of the log */
    bool unpruned;      /* older entries or snapshots remain */
    bool locked;        /* a node is at work */
};

/* Adoption. Creates the tables, and removes what an earlier attempt left. */
int snapshot_prepare(struct shared_log *log, struct err *e) MUST_CHECK;
/* The origin is the random hash that the log starts from. The second returns 1 if it is equal. */
int snapshot_set_origin(struct shared_log *log, const uint8_t hash[SHA256_LEN],
                        struct err *e) MUST_CHECK;
int snapshot_has_origin(struct shared_log *log, const uint8_t hash[SHA256_LEN],
                        struct err *e) MUST_CHECK;
/* ERR_CORRUPT if there is none. */
int snapshot_latest(struct shared_log *log, struct snapshot *out, struct err *e) MUST_CHECK;
/* Requests a snapshot with all of the log's entries and one more, and gives that number. The active
 * node adds it if necessary, so that every present entry and chunk is replaced. */
int snapshot_want(struct shared_log *log, uint64_t *entries, struct err *e) MUST_CHECK;
/* The stored size of the log's entries. */
int snapshot_log_bytes(struct shared_log *log, uint64_t *bytes, struct err *e) MUST_CHECK;

/* Returns 1 if this connection is now the only one that may upload and prune, until it closes. */
int snapshot_lock(struct shared_log *log, struct err *e) MUST_CHECK;
/* Uploads a file, commits it and waits for confirmation. ERR_NOT_READY: cancelled. */
int snapshot_upload(struct shared_log *log, const char *path, uint64_t entries,
                    const atomic_bool *cancel, struct err *e) MUST_CHECK;
/* Deletes the entries before the latest snapshot, and the chunks of all others. */
int snapshot_prune(struct shared_log *log, const atomic_bool *cancel, struct err *e) MUST_CHECK;

/* Writes, verifies and syncs the new file `path`. ERR_NOT_READY: cancelled, or another snapshot has
 * replaced this one. */
int snapshot_download(struct shared_log *log, const struct snapshot *snapshot, const char *path,
                      const atomic_bool *cancel, struct err *e) MUST_CHECK;

#endif
