/* event_retention: how long each project keeps its events, and which ones are being deleted.
 *
 * A cutoff is a UTC midnight in Unix milliseconds; the events received before it are expired. It is
 * committed before anything is deleted, so a restart finishes the same deletion. */
#ifndef STORE_EVENT_RETENTION_H
#define STORE_EVENT_RETENTION_H

#include "base/buf.h"
#include "store/sql.h"
#include "store/store.h"

/* days is 0 after the retention was cleared. deleting_ms is the cutoff of the deletion in progress,
 * or 0. expired_ms is the latest cutoff that a deletion ever had. */
#define SCHEMA_EVENT_RETENTION                                                         \
    "CREATE TABLE event_retention(project INTEGER PRIMARY KEY, days INTEGER NOT NULL," \
    " deleting_ms INTEGER NOT NULL, expired_ms INTEGER NOT NULL) STRICT;"

#define RETENTION_DAY_MS       INT64_C(86400000)
#define RETENTION_DAYS_MAX     10000
#define RETENTION_PROJECTS_MAX 1000 /* one ClickHouse statement names them all */

enum retention_hold { RETENTION_NOT_HELD, RETENTION_HELD_RESTORED, RETENTION_HELD_CLOCK };

struct event_retention {
    int64_t project;
    struct slice name;
    int64_t days, deleting_ms;
    enum retention_hold hold; /* nothing is deleted until the retention is set again */
};

int64_t event_retention_cutoff(int64_t days);
/* Calls fn for the project, or for all if it is 0, unless it has nothing left to delete. */
typedef void event_retention_fn(void *ctx, const struct event_retention *retention);
int event_retention_each(struct sqlite3 *db, int64_t project, event_retention_fn *fn, void *ctx,
                         struct err *e) MUST_CHECK;
/* Appends a ClickHouse condition for the rows that are being deleted, unless there are none. */
int event_retention_put_deleting(struct sqlite3 *db, struct buf *sql, struct err *e) MUST_CHECK;

/* ---- inside a job ---- */

/* Also starts the deletion up to the cutoff, and ends a hold. */
int event_retention_set(struct store *s, int64_t project, int64_t days, int64_t cutoff_ms,
                        struct err *e) MUST_CHECK;
/* A deletion in progress continues, so that both tables end up equal. */
int event_retention_clear(struct store *s, int64_t project, struct err *e) MUST_CHECK;
/* Starts a deletion for every retention. A cutoff advances by at least step_days. */
int event_retention_begin(struct store *s, int64_t step_days, struct err *e) MUST_CHECK;
/* Ends the deletions, unless they have changed since `condition` was made. */
int event_retention_finish(struct store *s, struct slice condition, struct err *e) MUST_CHECK;

#endif
