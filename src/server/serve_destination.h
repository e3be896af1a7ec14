/* Refuses settings that would leave delivered events behind, in the embedded engine or in an
 * external ClickHouse, where queries and erasures would no longer reach them. */
#ifndef SERVER_SERVE_DESTINATION_H
#define SERVER_SERVE_DESTINATION_H

#include "config/config.h"
#include "store/sql.h"

/* ERR_USAGE, with the way to confirm the change. Call this before the engine's guard is opened or
 * retired. */
int destination_check(const struct config *c, struct sqlite3 *db, struct err *e) MUST_CHECK;
/* 1 if engine/ in the data directory holds delivered events, 0 if not, or an error. */
int engine_holds_events(const char *data, struct err *e) MUST_CHECK;

#endif
