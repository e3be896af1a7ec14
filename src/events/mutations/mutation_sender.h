/* mutation_sender: delivers the mutation outbox to ClickHouse. It is a job of its own, so mutations
 * and original events never wait for each other. */
#ifndef SINK_MUTATION_SENDER_H
#define SINK_MUTATION_SENDER_H

#include "worker/job.h"

job_step_fn mutation_sender_step;

#endif
