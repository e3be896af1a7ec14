/* shard_indexes: a form of a shard's own views that lets every shard use its indexes.
 *
 * The views are created in the form of one server (views.h), which gives the same results, and are
 * then replaced. So a server that refuses the replacement still has working views. */
#ifndef CLICKHOUSE_SHARD_INDEXES_H
#define CLICKHOUSE_SHARD_INDEXES_H

#include "events/clickhouse/script.h"

/* For a script on one shard: replaces the views that have the form of one server. A refusal is
 * logged once, and does not fail the script. */
void shard_indexes_enable(struct script *s);
/* Appends the statements for all views, one per line. `on_cluster` follows each name. */
void shard_indexes_put(struct buf *sql, const char *on_cluster);

#endif
