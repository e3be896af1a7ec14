/* script: runs our own SQL statements with the writer's credentials, on the embedded engine or on
 * an external ClickHouse. After the first failure, the rest are skipped and return false.
 *
 * It blocks, so use it in a job or on a request's thread, never on the event loop. The writer sees
 * all projects: each statement must filter by project itself. Statements name the default
 * databases, which are renamed here (database_name.h). */
#ifndef CLICKHOUSE_SCRIPT_H
#define CLICKHOUSE_SCRIPT_H

#include <pthread.h>

#include "base/arena.h"
#include "events/clickhouse/hold.h"
#include "events/clickhouse/shards.h"
#include "events/clickhouse/statement.h"
#include "events/schema/code.h"
#include "events/schema/events_schema.h"

#define SCRIPT_SLOW_MS 3600000u
/* After a replica has died during an insert, the others' mutations can wait for its part. */
#define REPLICAS_LAG "not every replica has finished deleting"
#define REPLICAS_UNFINISHED                                                                    \
    REPLICAS_LAG "; see system.mutations on each, and run SYSTEM RESTART REPLICA if it waits " \
                 "for a part that none has"

/* ClickHouse compiles an expression that it has seen three times, which takes longer than most
 * statements of a job. */
#define NO_JIT "compile_expressions = 0, compile_aggregate_expressions = 0"
/* These override the user's profile, and leave a core and most of the memory to queries. */
#define READ_SETTINGS " SETTINGS final = 0, max_threads = 1, " NO_JIT

/* Which replica a statement reads. It syncs first in every case. */
enum replica_choice {
    REPLICA_ANY,
    REPLICA_SAME,         /* as the latest statement that has read a table */
    REPLICA_SAME_AT_ONCE, /* the same, and the statement fails if that sync takes two seconds */
};

/* Zero what is not needed, and end with script_end. */
struct script {
    const struct clickhouse_options *target; /* NULL: there is no ClickHouse, so statements fail */
    const atomic_bool *cancel;
    struct job *job; /* NULL on a request's thread */
    unsigned use;    /* enum clickhouse_use: a statement fails while that has a hold */
    /* These may change between statements. */
    unsigned timeout_ms;       /* 0: 110 s */
    uint64_t output_bytes_max; /* 0: 1 MiB */
    bool verbatim;             /* the SQL names another format, so the caller validates it */
    bool skip_table_check;     /* of an external table; the check could create or adopt it */
    enum replica_choice replica;
    bool outer; /* on a shard, `q` means the views of all shards instead of its own */

    struct buf sql; /* of the next statement, up to 256 KiB; sending clears it */
    /* The last result as JSONEachRow, with 64-bit integers unquoted and strings byte for byte. It
     * is empty after a failure, and an insert leaves it alone. */
    struct buf output;
    bool failed;
    bool unreachable;          /* a statement failed without an error code from ClickHouse */
    enum hold hold;            /* if that is the reason */
    bool replicas_unfinished;  /* or script_await_replicas has given up */
    const char *laggard;       /* set with an error of replica_wait.h; borrowed, and may be "" */
    struct sink_result result; /* its text holds no row data, but can name paths and URLs */

    struct clickhouse *connection;
    struct arena arguments;
    bool table_verified; /* on this connection; if false, the next statement checks it */
    bool replicated;     /* some statement has found events_v2 to be */
    bool unreplicated;   /* some has found it not to be, so the next one on a replica fails */
};

/* Sends s->sql. */
bool script_send(struct script *s);
/* These append to s->sql and send it. The second returns the result's column `n`, or 0. */
bool script_run(struct script *s, const char *format, ...) __attribute__((format(printf, 2, 3)));
int64_t script_count(struct script *s, const char *format, ...)
    __attribute__((format(printf, 2, 3)));
/* Arguments for %s, which last until the next statement is sent: a string literal, and SQL. */
const char *script_quote(struct script *s, struct slice text);
const char *script_embed(struct script *s, const struct buf *sql);
#define NUMBER_BYTES 24
const char *number_text(char out[NUMBER_BYTES], int64_t n);
#define NUMBER_TEXT(n) number_text((char[NUMBER_BYTES]){0}, (int64_t)(n))
/* Sends s->sql, an INSERT ... FORMAT, with its rows. Those for events_v2 must say so. */
bool script_insert(struct script *s, struct slice rows, size_t count, bool into_events);

/* Runs the body with the script on each shard in turn, while the condition holds, and then puts it
 * back on all of them. So the body must not leave the loop. */
#define FOR_EACH_SHARD(s, condition) for (unsigned nth = 0; script_visit(s, nth, condition); nth++)
bool script_visit(struct script *s, unsigned index, bool wanted);

/* A non-negative integer column of the result's first row, or 0. */
int64_t script_column(const struct script *s, const char *name);
/* Copies a text column of the first row. False, with "", if it is absent or too long. */
bool script_text(const struct script *s, const char *name, char *out, size_t size);
/* Replaces *out with the result, so that it outlives the next statement. */
void script_take_output(struct script *s, struct buf *out);

/* Takes the lock exclusively. False if the script has failed or is cancelled meanwhile. */
bool script_lock(struct script *s, pthread_rwlock_t *lock);
void script_unlock(pthread_rwlock_t *lock);
/* Finds a replica that has all rows of `tables`, a list for FROM, and keeps the following
 * statements there. Does nothing unless an earlier statement has found the tables replicated. */
void script_keep_replica(struct script *s, const char *tables);
/* Keeps the following statements on one replica, as those must that act on what system.tables
 * lists. Returns the value that s->replica must get back. */
enum replica_choice script_stay_on_replica(struct script *s);
/* Fails the script if a replica has an unreplicated table, which no mutation would reach. */
bool script_require_replicated(struct script *s);
/* Waits until every replica has the table's parts and has run its mutations. After 30 seconds,
 * the script fails with REPLICAS_UNFINISHED. */
void script_await_replicas(struct script *s, const char *table);
/* Stops the inserts into events_v2, for statements on these tables. Delivery must not wait for a
 * replica, so the wait for one comes first. False as for script_lock. */
bool script_hold_inserts(struct script *s, const char *tables);
void script_release_inserts(struct script *s);

/* False, and the script fails, if this use has a hold. */
bool script_may(struct script *s, unsigned use);
/* Whether events may be removed from the target's tables (adoption.h). False if the script fails,
 * which the second function also makes it do if they are not adopted. */
bool script_is_adopted(struct script *s);
bool script_require_adopted(struct script *s);
void script_fail(struct script *s, const char *text);
/* Forgets a failure, so that statements run again. */
void script_recover(struct script *s);
/* The same if ClickHouse refused the statement with this code. True unless it has still failed. */
bool script_allow(struct script *s, int code);
/* Returns 0, or ERR_ENGINE_UNAVAILABLE with the prefix and the cause. */
int script_error(const struct script *s, const char *prefix, struct err *e) MUST_CHECK;

/* Starts again with only the target, `cancel`, `job` and, if asked, the connection. */
void script_reset(struct script *s, bool keep_connection);
/* Frees the buffers and the connection. The outcome can still be read. */
void script_end(struct script *s);

#endif
