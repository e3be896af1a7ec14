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

/* Takes the next row from *rest, which starts as the whole output. False at the end. */
bool statement_next_row(struct slice *rest, struct slice *row);
/* A non-negative integer column of a row, or 0 if it is absent. */
int64_t statement_number(struct slice row, const char *column);

#endif
