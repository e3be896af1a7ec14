/* rewrite: adapts statements that analysts expect to work but the gate or the engine refuses. */
#ifndef ENGINE_REWRITE_H
#define ENGINE_REWRITE_H

#include "base/buf.h"

/* TYPE_MISMATCH, the code of the errors that rewrite_time_literal handles. */
#define REWRITE_TIME_CODE 53

/* Turns SHOW TABLES, DESC[RIBE] [TABLE] name and SHOW COLUMNS FROM name into a SELECT. */
void rewrite_describe(struct buf *sql);
/* ClickHouse ignores date_time_input_format in index conditions and IN lists. If `error` says that
 * it could not convert an ISO 8601 literal, this converts it explicitly and returns true. */
bool rewrite_time_literal(struct buf *sql, const char *error);

#endif
