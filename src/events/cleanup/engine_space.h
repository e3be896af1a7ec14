/* engine_space: a worker that sizes the disk reserve for the embedded engine, and lets the engine
 * remove replaced parts early. */
#ifndef CLEANUP_ENGINE_SPACE_H
#define CLEANUP_ENGINE_SPACE_H

#include "events/clickhouse/clickhouse.h"
#include "worker/worker.h"

struct engine_space {
    const struct clickhouse_options *target; /* the caller sets this and zeroes the rest */
    uint64_t due_ns;                         /* of the next statements */
};

/* The worker's step; ctx is a struct engine_space. */
uint64_t engine_space_step(struct worker *worker, void *ctx);

#endif
