/* lag: how far pipelines are behind. Any thread; these read SQLite and the history, and block. */
#ifndef PIPELINE_LAG_H
#define PIPELINE_LAG_H

#include "pipeline/pipelines.h"
#include "store/pipelines/pipelines.h"

struct pipeline_progress {
    bool catching_up;
    int64_t oldest_ms; /* when the oldest unsent data arrived; 0: there is none; -1: unknown */
};

struct pipeline_progress lag_of(const struct pipelines *all, struct sqlite3 *db,
                                const struct pipeline *row);
/* The earliest oldest_ms of the pipelines that are not paused, or 0. */
int lag_find_oldest(const struct pipelines *all, struct sqlite3 *db, int64_t *oldest_ms,
                    struct err *e) MUST_CHECK;

#endif
