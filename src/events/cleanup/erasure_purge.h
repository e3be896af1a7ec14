/* erasure_purge: removes what tombstones hide from ClickHouse's files. Both functions return 0 once
 * that is confirmed, JOB_AGAIN, or an error. */
#ifndef CLEANUP_ERASURE_PURGE_H
#define CLEANUP_ERASURE_PURGE_H

#include "store/mutations/user_erasure.h"
#include "store/shard_layout.h"
#include "worker/job.h"

/* Kept between calls, for one erasure. Starting again from zeros is always correct. */
struct erasure_purge {
    int64_t began_ms;
    bool listed;                    /* job->kept holds the replaced parts of the embedded engine */
    int64_t replaced_s[SHARDS_MAX]; /* each external server's time, when all had been replaced */
};

/* Removes the rows of all the project's deleted events, and all outdated rows of persons. */
int erasure_purge_rows(struct job *job, struct erasure_purge *p, const struct user_erasure *x,
                       struct err *e) MUST_CHECK;
/* Removes the copies that an interrupted backup or recovery left, and waits until the parts that
 * have been replaced so far are gone. */
int erasure_purge_parts(struct job *job, struct erasure_purge *p, struct err *e) MUST_CHECK;

#endif
