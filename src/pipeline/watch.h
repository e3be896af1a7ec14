/* One thread that looks, on behalf of all sleeping pipelines, for the changes that the event loop
 * does not make: verified files, the end of a pause, the key file and a clock that was set. */
#ifndef PIPELINE_WATCH_H
#define PIPELINE_WATCH_H

#include "pipeline/pipelines.h"

/* Event loop. */
int pipeline_watch_start(struct pipelines *all, struct pipeline_watch **out,
                         struct err *e) MUST_CHECK;
/* NULL is allowed. */
void pipeline_watch_stop(struct pipeline_watch *watch);

#endif
