/* query_table: maintains events_by_time, the time-ordered copy of events_v2 that the `events` view
 * reads once it is complete. docs/internals/query-table.md explains the design.
 *
 * Each shard has one. The functions here that take the first apply to all of them. */
#ifndef SINK_QUERY_TABLE_H
#define SINK_QUERY_TABLE_H

#include "events/clickhouse/clickhouse.h"
#include "worker/job.h"

/* ---- event loop ---- */

/* `mode` is the setting query_table. Sets target->query_table, so call it before anything else
 * connects to the target. */
int query_table_open(struct clickhouse_options *target, const char *mode, struct store *store,
                     struct err *e) MUST_CHECK;
/* Builds the table or, if it is off, empties it. */
job_step_fn query_table_step;
/* Cancels requests. Free it after the threads that insert have ended. These three accept NULL. */
void query_table_stop(struct query_table *t);
void query_table_free(struct query_table *t);
/* Returns "off", "starting", "building" or "ready". */
const char *query_table_state(const struct query_table *t);
/* Whether the table of any shard is being built, or may be about to. */
bool query_table_is_building(const struct query_table *t);

/* Offers the properties that the statement reads for automatic columns. NULL is allowed. */
void query_table_note_slow_query(struct query_table *t, int64_t project, struct slice sql);

/* Any thread: whether the table has property columns. NULL is allowed. */
bool query_table_has_columns(const struct query_table *t);
/* The same for projects' own columns, which a replicated table lacks. */
bool query_table_has_slots(const struct query_table *t);
/* Any thread: whether an external server has just denied a reader the property columns. */
void query_table_note_reader(const struct query_table *t, bool denied);
/* Any thread: a damaged table is neither built nor taken into use. */
void query_table_set_damaged(struct query_table *t, bool damaged);

/* ---- other threads; these block ---- */

struct property_state {
    struct slice key;
    bool ready;
};
/* Sets `ready` where the project's queries use the key's column. NULL is allowed. */
void query_table_find_ready_columns(struct query_table *t, struct slice project,
                                    struct property_state *list, size_t count);
/* Rebuilds the table if it shows events of these ids that events_v2 lacks. NULL is allowed. */
int query_table_drop_orphans(struct query_table *t, struct slice project,
                             const struct slice *distinct_ids, size_t count,
                             struct err *e) MUST_CHECK;
/* Empties the table and has the worker fill it again. ERR_CONFLICT if it is off. */
int query_table_rebuild(struct query_table *t, struct err *e) MUST_CHECK;
/* Compares the table with events_v2 FINAL while inserts wait, except for the events that `db` says
 * are being deleted. ERR_CONFLICT if they differ, or if the table is not ready. */
int query_table_verify(struct query_table *t, struct sqlite3 *db, uint64_t *events,
                       struct err *e) MUST_CHECK;
/* Call it between deleting rows from events_v2 and from the query table: a copy that is running may
 * have read them already. False if cancelled. NULL is allowed. */
bool query_table_wait_for_copy(struct query_table *t, const atomic_bool *cancel) MUST_CHECK;

#endif
