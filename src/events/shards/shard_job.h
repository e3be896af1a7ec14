/* shard_job: keeps a sharded ClickHouse in order, and reports when it is not. */
#ifndef SHARDS_SHARD_JOB_H
#define SHARDS_SHARD_JOB_H

#include "worker/job.h"

/* Stores the layout, checks the cluster, creates the views and removes duplicates. */
job_step_fn shard_job_step;
/* Removes the later copy of a UUID that was accepted again after a restore and went to another
 * shard. Returns as a step does. */
int shard_duplicates_remove(struct job *job, struct err *e) MUST_CHECK;

#endif
