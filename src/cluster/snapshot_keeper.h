/* snapshot_keeper: a thread on every node that replaces the queue's snapshot and prunes its log,
 * daily, whenever the log exceeds both the snapshot and 1 GiB, and at most hourly after an erasure.
 * The active node waits longer than a standby, so it does this only if no standby does. */
#ifndef CLUSTER_SNAPSHOT_KEEPER_H
#define CLUSTER_SNAPSHOT_KEEPER_H

#include "cluster/queue_copy.h"

struct snapshot_keeper;

/* Both pointers are borrowed. Call it before the queue's log is in use. */
int snapshot_keeper_start(struct queue_copy *q, const atomic_bool *active,
                          struct snapshot_keeper **out, struct err *e) MUST_CHECK;
/* NULL is allowed. */
void snapshot_keeper_stop(struct snapshot_keeper *k);

/* For a command: makes the running nodes replace the snapshot with one that has everything that is
 * confirmed now, and waits until the older entries are gone. Returns its number of entries. */
int snapshot_keeper_request(struct shared_log *log, uint64_t *entries, struct err *e) MUST_CHECK;

#endif
