/* jobs: starts and stops the background jobs (worker/job.h). Event loop only. */
#ifndef JOBS_JOBS_H
#define JOBS_JOBS_H

#include "worker/job.h"

/* Starts every job that this server needs. Call jobs_stop after a failure too. */
int jobs_start(const struct job_env *env, struct err *e) MUST_CHECK;
/* Cancels their steps and waits for them. */
void jobs_stop(void);

job_step_fn user_erasures_step, erasure_passes_step, project_cleanup_step, import_undo_step;

#endif
