/* activity: summaries of events for the traffic report, kept in the engine's memory.
 * docs/internals/traffic-summaries.md explains the design. These calls block. */
#ifndef ENGINE_ACTIVITY_H
#define ENGINE_ACTIVITY_H

#include "base/buf.h"
#include "events/engine/query.h"

#define ACTIVITY_DATABASE "summaries"
#define ACTIVITY_TABLE    ACTIVITY_DATABASE ".activity"

/* At startup. After a failure, reports read the events. */
void activity_start(struct library_conn *owner);

/* Replaces ACTIVITY_SQL with the table of activity_attach. False if the statement lacks it. */
bool activity_rewrite(struct slice sql, struct buf *out);
/* Brings the summaries of q's project and days up to date, and copies them to a temporary table of
 * this connection, which must have the project's settings and still the owner's rights. False if
 * the report must read the events instead. */
bool activity_attach(struct library_conn *c, const struct query *q);

/* Call it after each statement of the owner, to act on DISCARD_SUMMARIES. */
void activity_note_change(struct library_conn *owner, struct slice sql);

#endif
