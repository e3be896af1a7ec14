/* restored: a restored database is older than the ClickHouse table that it delivers to. */
#ifndef STORE_RESTORED_H
#define STORE_RESTORED_H

#include "base/buf.h"
#include "store/sql.h"
#include "store/store.h"

/* Marks DATA/tallyman.sqlite, if there is one, as restored, and raises its event id and revision
 * counters above anything issued after the backup. No server may be running. Durable on return. */
int store_commit_restored(const char *data, int64_t *pending_mutations, struct err *e) MUST_CHECK;
struct captured_counts {
    uint64_t accepted, undelivered;
    bool any_delivered;
};
/* Of all projects in DATA/tallyman.sqlite. All are 0 if it cannot be read. */
struct captured_counts store_count_captured(const char *data);
/* Only the counters, in an open database. */
int store_raise_counters(struct sqlite3 *db, struct err *e) MUST_CHECK;
/* Whether ClickHouse may hold events or revisions that this database has no record of. */
int store_is_partial(struct sqlite3 *db, bool *partial, struct err *e) MUST_CHECK;
/* Appends " OR " and an SQL condition for each range of event ids that a restore skipped.
 * ClickHouse may hold events with these ids, but there are no receipts for them. */
int store_put_gaps(struct sqlite3 *db, struct buf *condition, struct err *e) MUST_CHECK;

#endif
