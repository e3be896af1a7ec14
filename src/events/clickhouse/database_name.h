/* database_name: applies the setting clickhouse_database to a statement.
 *
 * Statements are written for the default databases: `tallyman` for tables and `q` for views. With
 * another name they become NAME and NAME_q, and `q_columns` becomes NAME_q_columns. Renaming works
 * on tokens, so data is never changed. It covers `tallyman.x`, `q.x`, `EXISTS q`,
 * `database = 'q'` and `database IN ('q', ...)`.
 *
 * On a shard, `q` and `q_columns` span all shards, and its own views are in `q_local` and
 * `q_local_columns`. */
#ifndef SINK_DATABASE_NAME_H
#define SINK_DATABASE_NAME_H

#include "base/buf.h"

#define DATABASE_NAME_BYTES 88
#define LOCAL_SUFFIX        "_local"
#define DATABASE_RULE \
    "must be 1 to 64 of a-z, 0-9 and _; system, q and names that end in _q are reserved"

/* The views that projects query. Ends with NULL. */
extern const char *const view_names[];
/* Those in PROPERTY_DATABASE, which the query table's job creates. */
extern const char *const property_view_names[];

bool database_is_valid(const char *database);
bool database_is_default(const char *database);
void database_of_views(const char *database, char out[DATABASE_NAME_BYTES]);
/* Appends one of our own statements. With `local`, it is about a shard's own views. */
void database_rename(struct buf *out, struct slice sql, const char *database, bool local);
/* Appends a user's query. There `q` may be an alias, so `q.x` is renamed only where FROM or JOIN
 * precedes it and x is a view. */
void database_rename_query(struct buf *out, struct slice sql, const char *database);

#endif
