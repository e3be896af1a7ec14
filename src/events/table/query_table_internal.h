/* The query table's state, for its own files and for the jobs that change events_v2. */
#ifndef SINK_QUERY_TABLE_INTERNAL_H
#define SINK_QUERY_TABLE_INTERNAL_H

#include "base/sql_file.h"
#include "events/clickhouse/clickhouse_internal.h"
#include "events/engine/engine_protocol.h"
#include "events/schema/property_schema.h"
#include "events/table/query_table.h"
#include "store/projects/control.h"

/* An SQL condition for the rows that are not in the cold tier. */
#define LOCAL_ROWS(embedded) ((embedded) ? "_disk_name != 'cold'" : "1")

/* Identifies the sequence from which the embedded engine's events_v2 takes its block numbers. A
 * start continues after the highest number in use, so it can repeat those of removed parts. */
#define BLOCK_NUMBERING                                                                    \
    "cityHash64(getMacro('" ENGINE_START_MACRO "'), (SELECT any(uuid) FROM system.tables " \
    "WHERE database = '" EVENTS_DATABASE "' AND name = '" EVENTS_TABLE "')) DIV 4 + 1"

#define COPY_SETTINGS(within_partitions)                                               \
    READ_SETTINGS ", max_block_size = 8192, min_insert_block_size_bytes = 100000000, " \
                  "max_partitions_per_insert_block = 0, "                              \
                  "do_not_merge_across_partitions_select_final = " #within_partitions

enum table_state { TABLE_OFF, TABLE_STARTING, TABLE_BUILDING, TABLE_READY };

/* One row of the statement `catalog`. */
struct catalog {
    bool sorted, next, next_is_current, feed, retired, retired_feed, sessions_view;
    bool printed_leftover;
    uint64_t now_ms, bytes;
};

/* What the parts and the mutations of events_v2 show. */
struct signs {
    bool known, mutating;
    bool sorted;             /* the layout of the table that they are about */
    uint64_t last_block;     /* of the inserts; 0 on an external server */
    uint64_t numbering;      /* BLOCK_NUMBERING, when that was read; 0 on an external server */
    uint64_t rows, mutation; /* the latest one that has finished */
    uint64_t inserted;       /* of struct events_table, at that time */
};

#define KEY_BYTES 512

struct migration {
    bool begun, copied;  /* the pass over all months; the present month, in this pass */
    uint64_t last_id;    /* later events are compared at the end of the pass */
    uint64_t month;      /* YYYYMM, or 0 after the last one */
    char key[KEY_BYTES]; /* where the copy continues, or "": a UUID, then the project in hex */
};

/* A table that a migration no longer needs. */
struct leftover {
    atomic_bool kept;
    uint64_t rows, next_ns; /* it is compared again when its rows change, or at that time */
};

/* Rows inserted up to these times have been compared with all others, and with those of a gap. */
struct audit {
    uint64_t all_ms, gaps_ms, next_ns;
};

/* Calls `exchange` unless that could hide lost events. ERR_CORRUPT if the new table is damaged. */
typedef void table_exchange_fn(struct script *s);
typedef int exchange_watch_fn(table_exchange_fn *exchange, struct script *s, struct err *e);

#define SUGGESTIONS_MAX 64

/* Properties of slow queries, on their way from the event loop to the worker. */
struct suggestions {
    struct {
        int64_t project;
        char key[PROPERTY_KEY_BYTES + 1];
    } item[SUGGESTIONS_MAX];
    size_t count;
};

struct column_work {
    bool sparse;           /* events_v2 has too few rows in each part for automatic columns */
    bool rebuilding;       /* the usual columns are being filled again */
    pthread_mutex_t mutex; /* of the suggestions */
    struct suggestions suggestions;
    uint64_t unfilled, progress_ns; /* rows that the backfill has left, and when that changed */
    bool has_views;                 /* on an external server */
    atomic_bool denied;             /* its user lacks a right; tried again at retry_ns */
    uint64_t retry_ns;
    struct sink_result creation; /* why it lacks views */
};

#define REPAIR_COUNTERS 4096

struct session_work {
    atomic_bool exists;
    atomic_bool suspect, doubted; /* a reader met damage; its plan failed or missed rows */
    atomic_bool lacks_condition_cache;
    /* Each is counted before it begins. Repairs are counted by a hash of the project. */
    atomic_uint clearings, repairs[REPAIR_COUNTERS];
    atomic_uint clearings_in_progress;
    bool in_round, has_project;
    bool repaired;                      /* the round has repaired its present project */
    bool check_again, needs_checksum;   /* the last comparison may have left out projects */
    char project[PROJECT_NAME_MAX + 1]; /* the round has come this far */
    uint64_t rows_seen, next_round_ns;  /* of events_v2 when it began */
    uint64_t round_block;               /* signs.last_block when it began */
    _Atomic uint64_t done_block;        /* the same for the last complete round */
    uint64_t round_ms;                  /* when it began, by the clock of received_at */
    /* When it and the last complete one began, by the monotonic clock. 0 after a clearing. */
    _Atomic uint64_t round_ns, done_ns;
    uint64_t bytes_seen, next_look_ns, next_count_ns;
};

struct query_table {
    const struct clickhouse_options *target;
    struct query_table *next; /* of the next shard */
    char subject[16];         /* of its problems: "shard N" or "" */
    atomic_bool enabled;
    /* `auto` on an external server, which is enabled once it has the consent and the rights. */
    bool automatic;
    atomic_bool consent, large;
    atomic_bool looked; /* the job has read the catalog */
    atomic_bool replicated;
    bool needs_cluster; /* DDL would reach only one replica */
    _Atomic enum table_state state;
    atomic_uint requests; /* rebuilds and comparisons that are waiting */
    atomic_bool stopping;
    bool (*failed)(int code);          /* optional: tells the guard; true if that is damage */
    exchange_watch_fn *watch_exchange; /* optional: the guard's */
    atomic_bool own_mutation;          /* one was submitted since the last one finished */
    unsigned generation;               /* counts exchanges, under the lock `copying` */
    char uuid[UUID_TEXT_LEN + 1];      /* of the table that is being migrated */
    struct signs signs;
    struct migration migration;
    struct leftover next_table, retired_table, printed_table;
    char no_exchange[320]; /* the refusal, if the file system cannot exchange tables */
    struct audit audit;
    struct column_work columns;
    struct session_work sessions;

    /* Locks, in the order in which they are taken. Only `inserts` is ever shared. */
    pthread_rwlock_t maintenance; /* a step of the worker, a rebuild or a comparison */
    struct events_table events;   /* has the lock `inserts` */
    pthread_rwlock_t copying;     /* statements that write rows they have read, and deletions */
};

/* The functions below take a script whose target has the table. */
static inline struct query_table *table_of(const struct script *s)
{
    return s->target->query_table;
}

static inline struct leftover *leftover_of(struct query_table *t, const char *table)
{
    if (strcmp(table, SORTED_TABLE) == 0) {
        return &t->printed_table;
    }
    return strcmp(table, NEXT_TABLE) == 0 ? &t->next_table : &t->retired_table;
}

static inline bool keeps_leftover(const struct query_table *t)
{
    return t->next_table.kept || t->retired_table.kept || t->printed_table.kept;
}

/* Of this shard alone. */
static inline bool table_has_columns(const struct query_table *t)
{
    return t->enabled && t->events.sorted && !t->columns.denied;
}

/* Expands `sql` with the fragments of query_table_job.sql. The second also sends it. */
void query_table_put(struct script *s, const char *sql, const struct sql_value *values);
bool query_table_send(struct script *s, const char *sql, const struct sql_value *values);
/* Waits for the inserts that have begun. */
void query_table_await_inserts(struct script *s);
/* Updates *signs. True if a mutation of the operator's has finished since they were read. */
bool query_table_read_signs(struct script *s, struct signs *signs);

/* ---- migration.c ---- */
/* Creates the table that will replace events_v2. False if the operator must act first. */
bool migration_prepare(struct script *s, const struct catalog *c);
/* One step towards the exchange of the tables. Returns as a job's step does. */
int migration_advance(struct job *job, const struct catalog *c);
/* Drops NEXT_TABLE or RETIRED_TABLE with its feed. If that could lose events, it keeps and reports
 * the table, and returns false. `on_cluster` is that clause, or "". */
enum comparison { COMPARE_FIRST, JUST_COMPARED };
bool migration_drop(struct script *s, const char *table, const char *on_cluster,
                    enum comparison comparison);
/* Why a prepared migration must wait for the operator, or NULL. */
const char *migration_obstacle(struct script *s);

/* ---- duplicates.c ---- */
/* Sends the search in s->sql, and deletes what it finds. False if that was nothing. A row of its
 * result has a `condition`, the number of `rows`, and optionally their `shard` and `counted`: the
 * project, day and id of those that delivered_days may include. */
bool duplicates_delete(struct script *s);
/* Rises before and after each such deletion, so it is odd during one. */
extern atomic_uint duplicates_deletions;
/* Removes some of the rows that lose against a copy with another receipt time, among those that
 * meet the condition {{candidates}}. False if there were none. */
bool duplicates_remove(struct script *s, const struct sql_value *values);
/* Does that for rows that were inserted lately. True if it must be repeated at once. */
bool duplicates_audit(struct job *job, uint64_t now_ms);

/* ---- query_table_columns.c ---- */
/* Marks all columns as not filled. */
void query_table_reset_columns(struct script *s);
void query_table_store_suggestions(struct query_table *t, struct worker *worker);
/* One step towards the property columns that `db` chooses, or none if it is NULL. True if more
 * steps follow. */
bool query_table_update_columns(struct script *s, struct sqlite3 *db);
/* True if a ready property column differs from `properties`. Needs the lock `maintenance`. */
bool query_table_columns_differ(struct script *s);

/* ---- query_table_external.c ---- */
table_checked_fn query_table_note_check;
/* Raises the problem that events_v2 stays in UUID order, or with NULL clears it. */
void query_table_note_unsorted(const struct query_table *t, const char *reason);
/* The same for a table that is not dropped. */
void query_table_note_kept(struct query_table *t, const char *table, const char *reason);
/* Enables the table if the user may maintain it. */
void query_table_check_rights(struct script *s);
/* Call these around a step of the property columns, which is skipped if the first is false. A
 * denied statement turns the columns off instead of failing the script. */
bool query_table_prepare_columns(struct script *s);
void query_table_conclude_columns(struct script *s);

/* ---- session_build.c ---- */
/* One step towards a current session table. True if more steps follow. */
bool session_table_update(struct script *s, bool has_view);
enum session_measure { SESSION_COUNT, SESSION_CHECKSUM };
/* True if the rows `scope` differ from the events in this measure. `project` is then the first one
 * that does, in the order of their names. */
bool session_table_differs(struct script *s, const struct buf *scope, enum session_measure measure,
                           char project[PROJECT_NAME_MAX + 1]);
/* session_table_clear for the projects that `scope` selects, or all if it is NULL. */
void session_table_clear_projects(struct script *s, const struct buf *scope);

/* ---- session_check.c ---- */
/* Appends a condition for the rows that no running deletion covers. True if one is running. */
bool session_check_put_kept(struct script *s, struct sqlite3 *db, struct buf *condition);
/* session_table_differs for the projects after `project` that no running deletion covers. Inserts
 * wait while a difference is confirmed. Needs the lock `maintenance`. */
bool session_check_differs(struct script *s, struct sqlite3 *db, enum session_measure measure,
                           char project[PROJECT_NAME_MAX + 1]);
/* Empties the session table, or one project's share of it, if it has missed a direct change to
 * events_v2. */
void session_check_changes(struct script *s, struct sqlite3 *db, uint64_t bytes);

#endif
