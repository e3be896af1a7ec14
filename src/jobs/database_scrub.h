/* database_scrub: lets a job wait for a scrub of tallyman.sqlite (store/scrub/scrub.h). An
 * erasure's physical pass and a project's deletion both end with one. */
#ifndef JOBS_DATABASE_SCRUB_H
#define JOBS_DATABASE_SCRUB_H

#include "store/scrub/scrub.h"
#include "worker/job.h"

/* Returns JOB_AGAIN until a scrub has ended that began after the first call with this request. */
int database_scrub_await(struct job *job, struct scrub_request *request, struct err *e) MUST_CHECK;
/* The same, but only if an earlier release has erased a user or deleted a project, and no scrub has
 * ended since. */
int database_scrub_after_upgrade(struct job *job, struct scrub_request *request,
                                 struct err *e) MUST_CHECK;

#endif
