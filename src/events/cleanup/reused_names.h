/* reused_names: reports restored projects whose name a later project has in ClickHouse. */
#ifndef CLEANUP_REUSED_NAMES_H
#define CLEANUP_REUSED_NAMES_H

#include "events/clickhouse/clickhouse.h"
#include "worker/worker.h"

/* Call it inside a step, with an external ClickHouse. Raises or clears a problem per project. */
int reused_names_check(const struct clickhouse_options *target, struct worker *worker,
                       struct err *e) MUST_CHECK;
/* Clears the problem of a project that is being deleted. */
void reused_names_forget(const char *name);

#endif
