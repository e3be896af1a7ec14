/* clickhouse_ddl: the databases, tables and views of an external ClickHouse. */
#ifndef SINK_CLICKHOUSE_DDL_H
#define SINK_CLICKHOUSE_DDL_H

#include "events/clickhouse/script.h"

struct ddl_options {
    const char *database, *cluster; /* the latter lists the replicas */
    unsigned shard;                 /* which they are, or 0 */
    const char *shards_cluster;     /* then the setting clickhouse_cluster */
    bool migrate;                   /* allows the cluster "", for one server */
};
/* Appends CREATE ... ON CLUSTER for each replicated table and each view, one per line. With
 * `migrate`, the statements that sort events_v2 by time come first. */
void clickhouse_put_ddl(struct buf *out, const struct ddl_options *options);
/* Creates the tables of persons and the views, with `columns` also those of PROPERTY_DATABASE.
 * True if all exist. The script does not fail where they are left to an operator: if a statement is
 * denied, or a replicated table is missing. s->result then has the first denial, if any. */
bool clickhouse_create_missing(struct script *s, bool columns);
/* Replaces the view `sessions` of an earlier release, if the user may. */
void clickhouse_renew_sessions(struct script *s);

/* DROP TABLE deletes these too. Unknown if the script fails, or if the user may not list them. */
enum detached_parts { DETACHED_NONE, DETACHED_SOME, DETACHED_UNKNOWN };
enum detached_parts clickhouse_detached_parts(struct script *s, const char *table);

#endif
