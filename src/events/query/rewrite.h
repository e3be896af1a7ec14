/* rewrite: adapts statements that analysts expect to work but the gate or the engine refuses. */
#ifndef QUERY_REWRITE_H
#define QUERY_REWRITE_H

#include "base/buf.h"

/* Turns SHOW DATABASES, SHOW TABLES, SHOW COLUMNS, DESC[RIBE] and EXISTS into a SELECT. */
void rewrite_describe(struct buf *sql);
/* For ClickHouse's clients: gives DESCRIBE all its usual columns, and replaces displayName(),
 * system.databases and system.settings with constants. `settings` is a subquery in parentheses. */
void rewrite_for_client(struct buf *sql, const char *settings);

/* How the next attempt at a statement runs. It starts as zero. */
struct retry {
    bool as_written; /* without property columns */
    bool strict;     /* as in views.h */
    unsigned rewrites;
};
/* After an attempt that ended with this ClickHouse code, or 0: true if another must follow, for
 * which *retry and perhaps *sql have changed. `needs_properties`: its plan did not stand. */
bool rewrite_for_retry(struct retry *retry, struct buf *sql, bool needs_properties, unsigned code,
                       const char *error);

#endif
