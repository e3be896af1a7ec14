/* project_rows: deletes a project's rows from ClickHouse. */
#ifndef SINK_PROJECT_ROWS_H
#define SINK_PROJECT_ROWS_H

#include "events/clickhouse/clickhouse.h"
#include "store/projects/control.h"

/* Shared by all deletions. Times are monotonic. */
struct project_rows {
    uint64_t quiet_since_ns; /* set by the caller: no later insert holds a deleted project's rows */
    /* The one DELETE in progress, unless table is NULL. */
    const char *table;
    char project[PROJECT_NAME_MAX + 1];
    uint64_t started_ns;
    /* Since when replicas have failed to confirm a deletion (0: they have not), and why. */
    uint64_t unconfirmed_since_ns, next_confirmation_ns;
    char unconfirmed[100];
};

/* Returns 0 once no row is left, 1 if the caller should poll again, or ERR_ENGINE_UNAVAILABLE.
 * Blocks. */
int project_rows_delete(struct project_rows *state, const struct clickhouse_options *target,
                        const char *project, const atomic_bool *cancel, struct err *e) MUST_CHECK;

#endif
