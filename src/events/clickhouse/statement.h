/* statement: the literals of our own SQL statements, and the rows of their results. */
#ifndef SINK_STATEMENT_H
#define SINK_STATEMENT_H

#include "base/buf.h"
#include "base/uuid.h"

/* Append SQL literals. The string may hold any bytes. */
void statement_put_string(struct buf *sql, struct slice text);
/* A list for IN, in parentheses. */
void statement_put_strings(struct buf *sql, const struct slice *texts, size_t count);
void statement_put_uuid(struct buf *sql, const struct uuid *uuid);

/* A scan of a project's events pages by the table's key, in time order if it is `sorted`. The text
 * of a position is "UUID" in UUID order and "MILLISECONDS/UUID" in time order. */
#define SCAN_KEY(sorted) ((sorted) ? "received_at, uuid" : "uuid")
#define SCAN_POSITION(sorted)                                                                \
    ((sorted) ? "concat(toString(toUnixTimestamp64Milli(received_at)), '/', toString(uuid))" \
              : "toString(uuid)")
#define POSITION_BYTES 60
/* Appends conditions for the rows after one position and up to another. "" is unbounded. */
void statement_put_range(struct buf *sql, const char *after, const char *through);

/* Takes the next row from *rest, which starts as the whole output. False at the end. */
bool statement_next_row(struct slice *rest, struct slice *row);
/* A non-negative integer column of a row, or 0 if it is absent. */
int64_t statement_number(struct slice row, const char *column);
/* A column of 32 hexadecimal digits, with or without hyphens. False if it is anything else. */
bool statement_uuid(struct slice row, const char *column, struct uuid *out);

#endif
