/* event_retention: how long each project keeps its events, and which ones are being deleted.
 *
 * A cutoff is a UTC midnight in Unix milliseconds; the events received before it are expired. It is
 * committed before anything is deleted, so a restart finishes the same deletion.
 *
 * An event is no older than one with a lower ID, whatever the clock said when it was received. So
 * only a prefix of a project's event IDs expires.
 *
 * A deletion and the prefix both end before the first day that an export has yet to write. */
#ifndef STORE_EVENT_RETENTION_H
#define STORE_EVENT_RETENTION_H

#include "base/buf.h"
#include "store/sql.h"
#include "store/store.h"

/* days is 0 after the retention was cleared. deleting_ms is the cutoff of the deletion in progress,
 * or 0. expired_ms is the latest cutoff that was ever due, even if an export held it back. */
#define SCHEMA_EVENT_RETENTION                                                         \
    "CREATE TABLE event_retention(project INTEGER PRIMARY KEY, days INTEGER NOT NULL," \
    " deleting_ms INTEGER NOT NULL, expired_ms INTEGER NOT NULL) STRICT;"

/* below_id ends the prefix. trusted_ms is the latest time that the clock has shown without a jump,
 * and waited_ms the running time since a jump. A day's next_id is the next event ID when the
 * retention first saw that day, which counts like an event. */
#define SCHEMA_RETENTION_BOUNDS                                                                  \
    "ALTER TABLE event_retention ADD COLUMN below_id INTEGER NOT NULL DEFAULT 0;"                \
    "ALTER TABLE event_retention ADD COLUMN trusted_ms INTEGER NOT NULL DEFAULT 0;"              \
    "ALTER TABLE event_retention ADD COLUMN waited_ms INTEGER NOT NULL DEFAULT 0;"               \
    "ALTER TABLE delivered_days ADD COLUMN next_id INTEGER;"                                     \
    "UPDATE event_retention AS r SET trusted_ms = expired_ms + (days + 1) * 86400000 - 1,"       \
    " below_id = ifnull((SELECT min(first_id) FROM delivered_days d WHERE d.project = r.project" \
    "  AND day >= expired_ms / 86400000 AND first_id <= last_id),"                               \
    " (SELECT ifnull(max(value), 0) FROM meta WHERE name = 'next_event_id'));"

#define RETENTION_DAY_MS       INT64_C(86400000)
#define RETENTION_DAYS_MAX     10000
#define RETENTION_PROJECTS_MAX 1000 /* one ClickHouse statement names them all */

enum retention_hold {
    RETENTION_NOT_HELD,
    RETENTION_HELD_RESTORED,
    RETENTION_HELD_CLOCK,
    RETENTION_HELD_FOR_A_DAY
};

struct event_retention {
    int64_t project;
    struct slice name;
    int64_t days, deleting_ms;
    enum retention_hold hold; /* nothing is deleted meanwhile; setting the retention ends it */
    bool awaits_export;       /* expired events stay until an export has written them */
    bool is_partial;          /* the deletion in progress leaves such events out */
};

int64_t event_retention_cutoff(int64_t days);
/* Calls fn for the project, or for all if it is 0, unless it has nothing left to delete. */
typedef void event_retention_fn(void *ctx, const struct event_retention *retention);
int event_retention_each(struct sqlite3 *db, int64_t project, event_retention_fn *fn, void *ctx,
                         struct err *e) MUST_CHECK;
/* These append a ClickHouse condition, unless nothing is being deleted. The first selects the
 * projects and days of the deletion in any table, and the second its events. */
int event_retention_put_deleting(struct sqlite3 *db, struct buf *sql, struct err *e) MUST_CHECK;
int event_retention_put_events(struct sqlite3 *db, struct buf *sql, struct err *e) MUST_CHECK;
/* The same for the events of one project that its present or next deletion selects. */
int event_retention_put_expired(struct sqlite3 *db, int64_t project, struct buf *sql,
                                struct err *e) MUST_CHECK;
/* The end of the prefix that would expire if the retention were set to this cutoff now. */
int event_retention_bound(struct sqlite3 *db, int64_t project, int64_t cutoff_ms, int64_t *below_id,
                          struct err *e) MUST_CHECK;
/* Calls fn with the ID of each pipeline of this kind that has yet to send events from before the
 * cutoff. */
int event_retention_each_pipeline(struct sqlite3 *db, int64_t project, int64_t cutoff_ms,
                                  const char *kind, sql_row_fn *fn, void *ctx,
                                  struct err *e) MUST_CHECK;

/* ---- inside a job ---- */

/* Also starts the deletion up to the cutoff, and ends a hold. */
int event_retention_set(struct store *s, int64_t project, int64_t days, int64_t cutoff_ms,
                        struct err *e) MUST_CHECK;
/* A deletion in progress continues, so that both tables end up equal. */
int event_retention_clear(struct store *s, int64_t project, struct err *e) MUST_CHECK;
/* Call this about hourly, with the running time since the last call. */
int event_retention_note_clock(struct store *s, int64_t ran_ms, struct err *e) MUST_CHECK;
/* Starts or extends a deletion for every retention. A cutoff advances by at least step_days. */
int event_retention_begin(struct store *s, int64_t step_days, struct err *e) MUST_CHECK;
/* Ends the deletions, unless they have changed since event_retention_put_events. */
int event_retention_finish(struct store *s, struct slice condition, struct err *e) MUST_CHECK;

#endif
