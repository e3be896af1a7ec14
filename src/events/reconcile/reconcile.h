/* reconcile: compares ClickHouse with what it has confirmed, records losses, and repeats the
 * deletions that it has lost. docs/internals/reconciliation.md explains the design. */
#ifndef RECONCILE_RECONCILE_H
#define RECONCILE_RECONCILE_H

#include "worker/job.h"

job_step_fn reconcile_step;

#endif
