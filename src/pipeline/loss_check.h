/* loss_check: keeps a pipeline from passing events that ClickHouse has lost.
 *
 * A query cannot tell lost events from deleted ones, but the reconciliation can. So a pipeline
 * uses what it has read only after a pass that finds no open loss in the range. Both functions
 * return ERR_ENGINE_UNAVAILABLE if the pipeline must wait and read again. */
#ifndef PIPELINE_LOSS_CHECK_H
#define PIPELINE_LOSS_CHECK_H

#include <stdatomic.h>

#include "store/sql.h"

/* The project's events that were received in [from_ms, end_ms) and have IDs up to through_id, less
 * those that were received before all_from_ms and have IDs up to after_id. */
struct event_range {
    int64_t project;
    int64_t from_ms, all_from_ms, end_ms;
    int64_t after_id, through_id;
};

/* Looks only at the losses that have been found. Call it before reading, because a recovery between
 * the read and the next pass would hide that the read was short. */
int loss_check_known(struct sqlite3 *db, const struct event_range *range, struct err *e) MUST_CHECK;
/* Blocks for a new pass first. Call it after reading. */
int loss_check_now(struct sqlite3 *db, const struct event_range *range, const atomic_bool *cancel,
                   struct err *e) MUST_CHECK;

#endif
