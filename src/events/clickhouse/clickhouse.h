/* clickhouse: the adapter that speaks ClickHouse's HTTP interface, to a server of the user's or to
 * the embedded engine (spec/clickhouse.md, sections C1 to C5; table and view of
 * spec/capture-delivery.md, decisions). */
#ifndef SINK_CLICKHOUSE_H
#define SINK_CLICKHOUSE_H

#include <pthread.h>

#include "events/clickhouse/adoption.h"
#include "events/delivery/sink.h"

struct clickhouse;

/* What the inserts into events_v2 share with the job that maintains it. */
struct events_table {
    pthread_rwlock_t inserts;              /* each holds it shared */
    _Atomic uint64_t inserted;             /* rows since startup, less those of expired parts */
    _Atomic uint64_t replicated_insert_ns; /* when the latest one ended; 0 without replicas */
    atomic_bool changed; /* events were corrected or deleted since the job has looked */
    atomic_bool sorted;  /* it is in time order */
};

struct query_table;
struct shards;
/* Hears of each external table that passes its check, as a JSON object. Any thread. */
typedef void table_checked_fn(struct query_table *t, struct slice description);

/* Of a table that is yet to be created. Automatic is time order in a database that Tallyman has
 * created, and otherwise UUID order. */
enum table_layout { LAYOUT_AUTOMATIC, LAYOUT_TIME_ORDER, LAYOUT_UUID_ORDER };

struct clickhouse_options {
    const char *data;                /* borrowed; where the table's identity is kept, or NULL */
    const char *url;                 /* borrowed; http://HOST:PORT; for the engine http://engine */
    const char *unix_socket;         /* the engine's socket, or NULL */
    const char *database;            /* borrowed; see database_name.h. NULL: the default */
    const char *user;                /* "" : none */
    struct slice password;           /* borrowed; empty: none */
    bool embedded;                   /* the engine makes database, table and views itself */
    struct query_table *query_table; /* set by query_table_open, or NULL */
    struct events_table *table;      /* set with it */
    table_checked_fn *table_checked; /* set with it */
    enum table_layout layout;        /* set with it */
    const atomic_bool *recovering;   /* true while lost events are put back; may be NULL */
    const atomic_bool *starting;     /* true during the engine's first start; may be NULL */
    struct adoption *adoption;       /* NULL: the embedded engine, or not a server */
    struct shards *shards;           /* shards.h; NULL with one server */
    unsigned shard;                  /* from 1; 0 with one server, and for all shards together */
};

/* While this holds, a failed statement is retried without being reported. Any thread. */
static inline bool clickhouse_is_starting(const struct clickhouse_options *target)
{
    return target != NULL && target->starting != NULL && atomic_load(target->starting);
}

int clickhouse_new(const struct clickhouse_options *options, struct clickhouse **out,
                   struct err *e) MUST_CHECK;
void clickhouse_free(struct clickhouse *c);
/* Whether the latest deliveries went to another URL or database. Any thread; blocks. */
bool clickhouse_was_elsewhere(const char *data, const char *url, const char *database);
/* Makes the next check accept, or create, the table it finds. Any thread; blocks. ERR_IO. */
enum acceptance { ACCEPT_FOR_DELIVERY, ACCEPT_FOR_REMOVALS };
int clickhouse_accept_table(const struct clickhouse_options *target, enum acceptance acceptance,
                            struct err *e) MUST_CHECK;
/* Of the URL and the database; positive. */
int64_t clickhouse_location_hash(const struct clickhouse_options *target);
extern const struct sink_adapter clickhouse_adapter; /* its ctx is a struct clickhouse */

/* One JSONEachRow line (with '\n') of events_v2 for a row of the queue, at revision 0. properties
 * and context are always valid JSON; raw is the untouched text only where something was mended. */
int clickhouse_encode_row(const struct queue_row *row, struct buf *out, struct err *e) MUST_CHECK;
/* Native is much cheaper for both sides. Only an external table in UUID order gets JSON,
 * because an operator may have defined it. */
enum rows_format { ROWS_JSON, ROWS_NATIVE };
/* Many rows. `usual` adds the columns of USUAL_PROPERTIES to Native rows, unless ClickHouse must
 * compute one of their values. Any thread. ERR_NO_MEMORY. */
int clickhouse_encode_rows(const struct queue_row *row, size_t count, enum rows_format format,
                           bool usual, struct buf *out, struct err *e) MUST_CHECK;
bool clickhouse_rows_have_usual(struct slice rows);

#endif
