/* link_table: person_ids_v1, sorted by the day on which each link expires.
 * docs/internals/links.md explains the design.
 *
 * Only the job that sends persons inserts into the table, and all but two of these functions run on
 * its thread. */
#ifndef PERSONS_LINK_TABLE_H
#define PERSONS_LINK_TABLE_H

#include "base/sql_file.h"
#include "events/clickhouse/script.h"
#include "worker/job.h"

struct link_table {
    bool is_sorted[SHARDS_MAX];
    uint64_t next_migration_ns[SHARDS_MAX];
    uint64_t next_search_ns;
    uint64_t failures;
    int64_t next_event_id; /* when the first search was due */
};

/* Any thread: whether a statement may leave out the links that have expired. */
bool link_table_is_settled();
/* On the script's shard: removes the table that a migration fills or has replaced. A migration that
 * is under way then fails, and starts again. Call it before rows are removed from the table. */
void link_table_drop_copy(struct script *s);

/* On the script's shard: finishes an interrupted migration, and migrates a table of an earlier
 * release when that is due. A refusal does not fail the script. True if it has sent a statement. */
bool link_table_migrate(struct link_table *t, struct job *job, bool has_copy);
/* Call it before all rows are sent again. */
int link_table_unsettle(struct job *job, struct err *e) MUST_CHECK;
/* Call it when all rows have been sent. Returns JOB_AGAIN if it has changed some. */
int link_table_settle(struct link_table *t, struct job *job, struct err *e) MUST_CHECK;

/* ---- link_rows.c ---- */

/* What a row of a batch needs in a sorted table. */
struct link_key {
    struct uuid hash;
    int64_t version;
    uint16_t expires;
    bool may_have_moved; /* ClickHouse may hold the ID under another value of `expires` */
};

/* `rows` are lines of JSON without `expires`, and `keys` has a struct link_key for each. Appends
 * the complete rows, and a tombstone for every other row of their IDs on the script's shard.
 * Returns the number of rows. */
size_t link_rows_put(struct script *s, struct slice rows, const struct buf *keys, struct buf *out);

/* ---- for these two files ---- */

/* Sends a statement of link_table.sql. */
bool link_table_send(struct script *s, const char *sql, const struct sql_value *values);

#endif
