/* What the files of the query table share. */
#ifndef SINK_QUERY_TABLE_INTERNAL_H
#define SINK_QUERY_TABLE_INTERNAL_H

#include <pthread.h>

#include "events/clickhouse/clickhouse_internal.h"
#include "events/query_table/query_table.h"
#include "events/schema/property_schema.h"
#include "store/projects/control.h"

#define BY_TIME      EVENTS_DATABASE "." QUERY_TABLE
#define COPY_COLUMNS EVENTS_VIEW_COLUMNS ", is_deleted"

#define NOW_MS "toUnixTimestamp64Milli(now64(3))"

/* These override the user's profile, and leave a core and most of the memory to queries. */
/* ClickHouse compiles an expression that it has seen three times, which takes longer than most of
 * this job's statements. */
#define NO_JIT        "compile_expressions = 0, compile_aggregate_expressions = 0"
#define READ_SETTINGS " SETTINGS final = 0, max_threads = 1, " NO_JIT
#define COPY_SETTINGS(within_partitions)                                               \
    READ_SETTINGS ", max_block_size = 8192, min_insert_block_size_bytes = 100000000, " \
                  "max_partitions_per_insert_block = 0, "                              \
                  "do_not_merge_across_partitions_select_final = " #within_partitions

enum table_state { TABLE_OFF, TABLE_STARTING, TABLE_BUILDING, TABLE_READY };

/* The state of events_v2 when the table was last known to equal it. */
struct baseline {
    bool known;
    uint64_t rows, mutation;
    uint64_t inserted; /* of struct query_table, at that time */
};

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
    bool keeps_defaults;   /* the usual columns have been updated, or the right is missing */
    pthread_mutex_t mutex; /* of the suggestions */
    struct suggestions suggestions;
    uint64_t unfilled, progress_ns; /* rows that the backfill has left, and when that changed */
    bool has_views;                 /* on an external server */
    atomic_bool denied;             /* its user lacks a right; tried again at retry_ns */
    uint64_t retry_ns;
};

struct session_work {
    atomic_bool exists;
    atomic_bool suspect, doubted; /* a reader met damage; its plan failed or missed rows */
    atomic_bool changed;          /* events were corrected or deleted since the last round began */
    atomic_uint deletions;        /* of rows, counted before each one begins */
    bool in_round, has_project;
    char project[PROJECT_NAME_MAX + 1]; /* the round has come this far */
    uint64_t rows_seen, next_round_ns;  /* of events_v2 when it began */
};

struct query_table {
    const struct clickhouse_options *target;
    struct query_table *next; /* of the next shard */
    char subject[16];         /* of its problems: "shard N" or "" */
    atomic_bool enabled;
    /* `auto` on an external server, which is enabled once it has the consent and the rights. */
    bool automatic;
    atomic_bool consent, large;
    atomic_bool replicated;
    char on_cluster[128]; /* " ON CLUSTER 'name'" or "", for DDL that each server must run */
    struct buf gaps;      /* " OR ..." for each range of event ids that a restore has forgotten */
    int64_t last_restore; /* the end of the latest such range, or 0 */
    _Atomic enum table_state state;
    atomic_uint requests; /* rebuilds and comparisons that are waiting */
    atomic_bool stopping;
    uint64_t next_audit_ns;
    atomic_bool damaged;
    void (*failed)(int code);  /* optional: the guard hears of each failed step */
    _Atomic uint64_t inserted; /* rows, since startup */
    struct baseline baseline;
    struct column_work columns;
    struct session_work sessions;
    uint64_t bytes_seen, next_look_ns, next_compare_ns;

    /* Locks, in the order in which they are taken. Only `inserts` is ever shared. */
    pthread_rwlock_t maintenance; /* a step of the worker, a rebuild or a comparison */
    pthread_rwlock_t inserts;     /* shared by inserts into events_v2 */
    pthread_rwlock_t copying;     /* statements that write rows they have read */
};

/* The functions below take a script whose target has the table, or that borrows a connection. */
static inline struct query_table *table_of(const struct script *s)
{
    return s->borrowed ? s->connection->query_table : s->target->query_table;
}

/* Of this shard alone. */
static inline bool table_has_columns(const struct query_table *t)
{
    return t->enabled && !t->columns.denied;
}

/* Takes the lock exclusively. False if the script has failed or is cancelled meanwhile. */
bool script_lock(struct script *s, pthread_rwlock_t *lock);
void script_unlock(pthread_rwlock_t *lock);

/* Finds events that have several receipt times among the rows `FROM source`, and hides the copies
 * that events_v2 FINAL does not return. Only rows that meet the condition `scope` are hidden. */
void query_table_hide_duplicates(struct script *s, const char *source, const char *scope);
int query_table_rebuild_one(struct query_table *t, struct err *e) MUST_CHECK;
/* Points the view at events_v2, stops feeding the table and empties it. */
void query_table_clear(struct script *s);
/* Leaves the number of events that meet the condition and their checksum in s->value. */
void query_table_summarize(struct script *s, const char *table, const char *condition);
/* Compares all events but those that are being deleted, and counts each table's. */
bool query_table_equal(struct script *s, struct sqlite3 *db, uint64_t *in_source,
                       uint64_t *in_copy);
void query_table_take_baseline(struct script *s);
/* False if the table was outdated and has been emptied. `bytes` is the size of events_v2. */
bool query_table_check_drift(struct script *s, struct sqlite3 *db, uint64_t bytes);
void query_table_report_current(const struct query_table *t);
void query_table_store_suggestions(struct query_table *t, struct worker *worker);
/* One step towards the property columns that `db` chooses, or none if it is NULL. True if more
 * steps follow. */
bool query_table_update_columns(struct script *s, struct sqlite3 *db);
/* True if a ready property column differs from `properties`. Needs the lock `maintenance`. */
bool query_table_columns_differ(struct script *s);
events_insert_fn query_table_insert;

/* ---- query_table_external.c ---- */
table_checked_fn query_table_note_check;
/* Enables the table if the user may maintain it. */
void query_table_check_rights(struct script *s);
/* Call these around a step of the property columns, which is skipped if the first is false. A
 * denied statement turns the columns off instead of failing the script. */
bool query_table_prepare_columns(struct script *s);
void query_table_conclude_columns(struct script *s);

/* ---- session_build.c ---- */
/* One step towards a current session table. True if more steps follow. */
bool session_table_update(struct script *s, bool has_view);
/* True if it differs from the query table. Needs the locks `maintenance` and `inserts`. */
bool session_table_differs(struct script *s, const struct buf *scope);
/* The same for all projects but those whose events are being deleted. */
bool query_table_sessions_differ(struct script *s, struct sqlite3 *db);

#endif
