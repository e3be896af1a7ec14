/* shard_sql: keeps a statement's joins on the first shard.
 *
 * ClickHouse sends a SELECT from a Distributed table to each shard with its joins. A join that
 * returns unmatched rows of its right side, or one row for each key, would then do so once for each
 * shard. It sends only a subquery, so the views of events are wrapped in one. */
#ifndef QUERY_SHARD_SQL_H
#define QUERY_SHARD_SQL_H

#include "base/buf.h"

#define SHARD_SQL_NO_LIMIT " LIMIT 9223372036854775807"

/* Whether the statement has such a join. */
bool shard_sql_needs_gathering(struct slice sql);
/* Appends the statement with each of those views that follows FROM in a subquery. With
 * `unfiltered`, the shards do not get its conditions either, some of which they cannot parse. */
void shard_sql_gather(struct buf *out, struct slice sql, bool unfiltered);

#endif
