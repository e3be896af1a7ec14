/* senders: lets a deletion wait until no thread still sends what it has removed from the queue. */
#ifndef JOBS_SENDERS_H
#define JOBS_SENDERS_H

#include "worker/job.h"

/* Blocks until no thread holds anything that it read before the call. The job must lack JOB_SENDS.
 * ERR_NOT_READY if the server stops. */
int senders_await(struct job *job, struct err *e) MUST_CHECK;

#endif
