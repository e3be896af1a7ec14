/* receipts_prune: the SQLite side of bounded receipt mode.
 *
 * project_counters.receipts keeps counting every accepted event; receipts_pruned says how many of
 * those receipts were removed. */
#ifndef STORE_RECEIPTS_PRUNE_H
#define STORE_RECEIPTS_PRUNE_H

#include "store/queue/pruned_filter.h"
#include "store/queue/receipts.h"

#define RECEIPT_PAGE_ROWS 4096

struct receipt_page {
    struct receipt last; /* read so far; zero it to start */
    size_t scanned;      /* below RECEIPT_PAGE_ROWS on the last page */
    size_t count, handled;
    struct receipt entry[RECEIPT_PAGE_ROWS];
};

struct pruned_filter *store_pruned_filter(struct store *s);

/* Reads the next page of the large table. Keeps the receipts up to through_id whose event
 * ClickHouse has confirmed: it is not queued, and no mutation of it is waiting. */
int receipts_read_prunable(struct sqlite3 *db, int64_t through_id, struct receipt_page *page,
                           struct err *e) MUST_CHECK;
/* Inside a job: removes the page's receipts that are in the filter, which must have been saved.
 * They must be below the id of a finished receipts_flush. May return STORE_AGAIN. */
int receipts_prune(struct store *s, struct receipt_page *page, struct err *e) MUST_CHECK;

/* Inside a job, before queue_put. Returns 1 if ClickHouse must be asked for the UUID first, 0 or an
 * error. *asked starts at 0; if ClickHouse does not have the UUID, call again with it. */
int receipts_need_lookup(struct store *s, int64_t project, const struct uuid *uuid, int64_t *asked,
                         struct err *e) MUST_CHECK;

#endif
