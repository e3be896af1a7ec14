/* clickhouse_ddl: the databases, tables and views of an external ClickHouse. */
#ifndef SINK_CLICKHOUSE_DDL_H
#define SINK_CLICKHOUSE_DDL_H

#include "base/buf.h"

/* Appends CREATE ... IF NOT EXISTS statements, one per line. With a cluster, they run ON CLUSTER
 * and the tables are replicated. Without one, the events table is left to the table check, which
 * must not replace a lost table unnoticed. */
void clickhouse_put_ddl(struct buf *out, const char *database, const char *cluster);

#endif
