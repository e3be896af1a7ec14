/* erasure_purge: removes what tombstones hide from ClickHouse's files. The functions return 0 once
 * that is confirmed, JOB_AGAIN, or an error. */
#ifndef CLEANUP_ERASURE_PURGE_H
#define CLEANUP_ERASURE_PURGE_H

#include "events/cleanup/replica_wait.h"
#include "store/mutations/user_erasure.h"
#include "worker/job.h"

/* Kept between calls, for one pass. Starting again from zeros is always correct. */
struct erasure_purge {
    int64_t began_ms;
    int64_t
        merged_revision; /* in the embedded engine: the latest tombstone when days were merged */
    size_t stage;        /* of erasure_purge_rows */
    struct replica_wait wait;
    bool listed; /* job->kept holds the replaced parts of the embedded engine */
};

/* Removes the rows of all the project's deleted events, and all outdated rows of persons. */
int erasure_purge_rows(struct job *job, struct erasure_purge *p, const struct user_erasure *x,
                       struct err *e) MUST_CHECK;
/* Removes the copies that an interrupted backup or recovery left, and waits until the parts that
 * the embedded engine has replaced so far are gone. An external ClickHouse is not waited for:
 * *replaced_s receives its time instead, which is otherwise 0. */
int erasure_purge_parts(struct job *job, struct erasure_purge *p, int64_t *replaced_s,
                        struct err *e) MUST_CHECK;
/* When ClickHouse replaced the oldest part that it still keeps, by its clock, or INT64_MAX. */
int erasure_oldest_replaced(struct script *s, int64_t *oldest_s, struct err *e) MUST_CHECK;

#endif
