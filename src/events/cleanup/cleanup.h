/* cleanup: the jobs of this folder, and parts of their steps. Each file describes its own. */
#ifndef CLEANUP_CLEANUP_H
#define CLEANUP_CLEANUP_H

#include "worker/job.h"

job_step_fn expiry_step, engine_space_step, receipt_pruner_step;

/* Returns JOB_AGAIN if it measured a project for its size limit, 0 if none is waiting, or an
 * error. */
int stored_size_measure_next(struct job *job, struct err *e) MUST_CHECK;
/* Raises or clears a problem for each restored project whose name a later project has in an
 * external ClickHouse. */
int reused_names_check(struct job *job, struct err *e) MUST_CHECK;
/* Clears the problem of a project that is being deleted. */
void reused_names_forget(const char *name);

/* Drops whole parts if that removes all rows that meet the condition. It is only a shortcut, so
 * run the deleter afterwards. */
void expired_parts_drop(struct job *job, const struct buf *expired);
/* Call it while a retention is deleting, once the rows are gone. It can block for a minute. */
int empty_parts_remove(struct job *job, struct err *e) MUST_CHECK;

#endif
