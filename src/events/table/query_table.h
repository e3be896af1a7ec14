/* query_table: keeps events_v2 fast to query. It migrates a table in UUID order to time order, and
 * maintains the property columns and the session table. docs/internals/events-table.md explains the
 * design.
 *
 * Each shard has its own struct query_table. Pass the first shard's to act on all shards. */
#ifndef SINK_QUERY_TABLE_H
#define SINK_QUERY_TABLE_H

#include "events/clickhouse/clickhouse.h"
#include "worker/job.h"

/* ---- event loop ---- */

/* `mode` is the setting query_table. Sets target->query_table, so call it before anything else
 * connects to the target. */
void query_table_open(struct clickhouse_options *target, const char *mode);
job_step_fn query_table_step;
/* Cancels requests. These two accept NULL. */
void query_table_stop(struct query_table *t);
/* Returns "off", "starting", "building" or "ready". */
const char *query_table_state(const struct query_table *t);

/* Offers the properties that the statement reads for automatic columns. NULL is allowed. */
void query_table_note_slow_query(struct query_table *t, int64_t project, struct slice sql);
/* Offers one property. NULL is allowed. */
void query_table_suggest_column(struct query_table *t, int64_t project, struct slice key);

/* Any thread: whether queries may read the property columns. NULL is allowed. */
bool query_table_has_columns(const struct query_table *t);
/* Any thread: whether projects may choose columns of their own. NULL is allowed. */
bool query_table_has_slots(const struct query_table *t);
/* Any thread: whether an external server has just denied a reader the property columns.
 * Queries and reports need different grants, so each names its own subject of the problem. */
void query_table_note_reader(const struct query_table *t, const char *who, bool denied);

/* ---- other threads; these block ---- */

struct script;
/* Has the job fill the property columns and the session table again. ERR_CONFLICT if off. */
int query_table_rebuild(struct query_table *t, struct err *e) MUST_CHECK;
/* Compares the property columns and the sessions with the events, except for those that `db` says
 * are being deleted. ERR_CONFLICT if they differ, or are not ready. */
int query_table_verify(struct query_table *t, struct sqlite3 *db, uint64_t *events,
                       struct err *e) MUST_CHECK;

#endif
