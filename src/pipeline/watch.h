/* The job that looks, on behalf of all sleeping pipelines, for the changes that the event loop
 * does not make: verified files, the end of a pause, the key file and a clock that was set. */
#ifndef PIPELINE_WATCH_H
#define PIPELINE_WATCH_H

#include "worker/job.h"

job_step_fn pipeline_watch_step;

#endif
