/* event_row: an event as a row of `events` or `events_held`.
 *
 * If text_bytes is not NULL, `text` is an LZ4 block that expands to that size. `checksum` covers
 * the whole row as stored. Rows from before SCHEMA_EVENT_ROWS have neither, and rows from before
 * SCHEMA_EVENT_LAYOUT have no `layout`. Any thread. */
#ifndef STORE_EVENT_ROW_H
#define STORE_EVENT_ROW_H

#include "store/db.h"
#include "store/queue/queue.h"

/* The functions below expect id and project before these. */
#define EVENT_ROW_COLUMNS EVENT_ROW_OLD_COLUMNS ", layout"
#define EVENT_ROW_OLD_COLUMNS                                                                 \
    "uuid, received_ms, timestamp_us, timestamp_sent_us, sent_at_ms, time_note, type, event," \
    " distinct_id, anonymous_id, session_id, source, message_id, library, library_version,"   \
    " envelope, text, text_bytes, checksum"
/* What a row counts against the limits: its size as received. */
#define EVENT_ROW_BYTES "(ifnull(text_bytes, length(text)) + length(envelope))"

/* Compresses and checksums the event ahead of event_row_insert. False if the arena is full. */
bool event_row_pack(struct queue_event *ev, struct arena *arena) MUST_CHECK;
/* Runs an INSERT that has a parameter for each column. */
int event_row_insert(struct sqlite3_stmt *st, int64_t id, const struct queue_event *ev,
                     struct err *e) MUST_CHECK;

#define EVENT_ROW_DAMAGED 1
/* Checks the current row and copies it to the arena. Returns 0, EVENT_ROW_DAMAGED or
 * ERR_NO_MEMORY. */
int event_row_read(struct sqlite3_stmt *row, struct arena *arena, struct queue_event *out,
                   struct err *e) MUST_CHECK;

/* Adds the SQL functions event_is_damaged(id, project, EVENT_ROW_COLUMNS) and
 * event_text(text, text_bytes), which gives the text as received, or NULL. Returns SQLite's
 * result code. */
int event_row_add_functions(struct sqlite3 *db) MUST_CHECK;

#endif
