/* What the files of the guard share. */
#ifndef GUARD_GUARD_INTERNAL_H
#define GUARD_GUARD_INTERNAL_H

#include "events/parts/guard.h"
#include "events/parts/inventory.h"
#include "events/table/query_table_internal.h"
#include "store/restore/review.h"

/* An SQL condition on `projects`: events from before it, with its name, are a deleted project's. */
#define PROJECT_ID_WAS_USED                                                         \
    "(name IN (SELECT name FROM project_deletions) AND NOT " PROJECT_HAS_RECOVERED( \
        "projects.id") ")"

struct guard {
    const struct clickhouse_options *target; /* NULL without an embedded engine */
    atomic_bool stopping, suspected, lost_events, persons_stale;

    pthread_mutex_t lock; /* of the rest */
    struct part_inventory inventory;
    bool loaded;
    struct buf saved;     /* the text of the inventory's file */
    uint64_t surveyed_ms; /* directories that are older than this need no survey */
    struct part scrubbed; /* the last part that the running pass has read */
    bool scrubbing, urgent;
    uint64_t next_scrub_ns, next_urgent_ns;
};

/* Runs `work` with the lock held, after reading every part. */
typedef int guard_work_fn(struct guard *g, void *ctx, struct err *e);
int guard_request(guard_work_fn *work, void *ctx, struct guard_report *out,
                  struct err *e) MUST_CHECK;
/* Reports the inventory's losses and makes it durable. */
int guard_commit(struct guard *g, struct err *e) MUST_CHECK;
/* Repairs the tables that are copies of other data. */
int guard_repair_copies(struct guard *g, struct script *s, struct err *e) MUST_CHECK;

#endif
