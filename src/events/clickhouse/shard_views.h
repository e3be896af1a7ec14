/* shard_views: the objects on each shard that span all shards. They have the names that one server
 * gives its views, so queries do not change. */
#ifndef CLICKHOUSE_SHARD_VIEWS_H
#define CLICKHOUSE_SHARD_VIEWS_H

#include "events/clickhouse/script.h"

/* The reader's marker (reader_access.h) on all shards. */
#define SHARD_MARKERS "reader_markers"
/* system.databases on all shards, which lists those that the user there has any right on. */
#define SHARD_DATABASES "reader_databases"

/* For a script on all shards: checks them, and creates the tables and views that any lacks. */
bool shard_views_create(struct script *s);
/* For a script on one shard, after it has created views of its own. Does nothing on one server. */
void shard_views_update(struct script *s);
/* Appends all statements, one per line. `on_cluster` follows each name. */
void shard_views_put(struct buf *sql, const char *database, const char *cluster,
                     const char *on_cluster);

#endif
