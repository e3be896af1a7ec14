/* idle_restart: decides when the engine must exit to drop what libchdb never frees.
 *
 * libchdb keeps a calendar of 4.6 MiB for each time zone name that a statement has used. Callers
 * can fill the memory with them, and a calendar outlives an upgrade of the system's rules. */
#ifndef ENGINE_IDLE_RESTART_H
#define ENGINE_IDLE_RESTART_H

#include "events/engine/front.h"
#include "os/tzdata.h"

struct idle_restart {
    const struct front *front;
    uint64_t memory_bytes_max;
    struct tzdata_version rules;
};

/* Records the state of an engine that has started, and has served no request yet. */
void idle_restart_init(struct idle_restart *out, const struct front *front);
/* Blocks until the engine is idle and needs a restart. Logs why, and returns the exit code. */
int idle_restart_wait(const struct idle_restart *start);

#endif
