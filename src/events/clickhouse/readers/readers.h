/* readers: projects query an external ClickHouse through one restricted user each.
 *
 * Whoever created the user, it is not trusted. Before every query it must see no row of another
 * project, in the session that then runs the query and so on the same server. At first, and again
 * once a minute, it must also be refused a write, a changed setting and the column `original`.
 * Each shard is tested like that, and the first one also tests the others through the cluster. */
#ifndef SINK_READERS_H
#define SINK_READERS_H

#include "events/clickhouse/clickhouse.h"
#include "events/clickhouse/database_name.h"
#include "events/clickhouse/readers/reader_access.h"
#include "events/clickhouse/shards.h"
#include "events/schema/views.h"
#include "net/net.h"
#include "worker/job.h"

#define READERS_REMEMBERED 1024

/* Selects the views that do not isolate their columns, such as those of release 0.1.0. */
#define OUTDATED_VIEWS                                                                          \
    " FROM system.tables WHERE database = 'q' AND name IN ('events', 'raw_events', 'persons', " \
    "'person_distinct_ids') AND position(as_select, '" STRICT_QUERY_ID "') = 0 "                \
    "AND position(as_select || engine_full, '" LOCAL_SUFFIX "') = 0"

struct readers {
    struct clickhouse_options writer;
    struct reader_limits limits;
    bool managed; /* users are created and dropped by SQL */
    struct reader_state {
        int64_t project;
        uint64_t tested_ns;         /* 0: the last test failed */
        uint8_t tables[SHARDS_MAX]; /* a bit for each of reader_tables that exists */
    } known[READERS_REMEMBERED];    /* by project id; a collision only repeats work */
};

/* Stores the secret, and creates the tables and views that are missing or outdated. */
job_step_fn readers_step;

/* The functions below block, and may run on any thread. */

/* Connects as the project's reader and tests it for the statement `sql`. e->text is safe to show to
 * the project. Free *out with clickhouse_free. */
int reader_open(struct readers *all, const char *project, struct slice sql,
                const atomic_bool *cancel, struct clickhouse **out, struct err *e) MUST_CHECK;

struct reader_request {
    struct slice sql;
    const char *format;
    struct slice parameters; /* param_NAME=VALUE pairs, as in a URL */
    bool strict;             /* as in views.h */
    bool unlimited;          /* the reader's profile does not limit the result */
    unsigned timeout_ms;
    uint64_t bytes_max;
    const atomic_bool *cancel;
};
/* Returns as net_do does. */
int reader_post(struct clickhouse *reader, const struct reader_request *request,
                struct net_answer *response, struct err *e) MUST_CHECK;

/* Drops the user of a deleted project, if users are managed. `all` may be NULL. */
int reader_drop(struct readers *all, struct sqlite3 *db, const char *project,
                const atomic_bool *cancel, struct err *e) MUST_CHECK;
enum readers_format { READERS_XML, READERS_SQL, READERS_CLUSTER };
/* Appends what the operator installs: all projects' readers as SQL, or an XML file with the readers
 * and the shards' entry for remote_servers, or with that entry alone. */
int readers_print(struct readers *all, struct sqlite3 *db, enum readers_format format,
                  struct buf *out, struct err *e) MUST_CHECK;

/* ---- cluster_entry.c ---- */
/* Asks each shard for its TCP port. */
int cluster_entry_put(struct buf *out, const struct clickhouse_options *all, struct slice secret,
                      struct err *e) MUST_CHECK;

/* ---- reader_check.c ---- */
/* These return 0 or an error that names the failed check. The first one opens the session, and
 * removes SESSIONS_BIT and VISITS_BIT from *tables if those tables are gone. On shard 1, it
 * also tests the way to the other shards. */
int reader_check_rows(struct clickhouse *reader, const char *project, uint8_t *tables,
                      unsigned shard, const atomic_bool *cancel, struct err *e) MUST_CHECK;
int reader_check_sharing(struct clickhouse *reader, const atomic_bool *cancel,
                         struct err *e) MUST_CHECK;
int reader_check_rights(struct clickhouse *reader, const atomic_bool *cancel,
                        struct err *e) MUST_CHECK;

#endif
