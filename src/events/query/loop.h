/* loop: plans, checks, runs and retries a project's statement, on either kind of engine.
 * These calls block. */
#ifndef QUERY_LOOP_H
#define QUERY_LOOP_H

#include "base/buf.h"

/* Appends a statement's result as TSVRaw. False if that fails. */
typedef bool query_ask_fn(void *ctx, struct slice sql, struct buf *rows);

struct query_outcome {
    unsigned code; /* ClickHouse's, or 0 */
    const char *text;
    bool outage; /* the statement is not the cause */
};

/* An engine. It keeps the result or the failure of the latest attempt. */
struct query_backend {
    /* Starts an attempt, which is `strict` as in views.h. It may replace *sql, and clear *columns
     * to rule out the property columns. False ends the query. */
    bool (*begin)(void *ctx, bool strict, struct slice *sql, bool *columns);
    /* The gate (gate.h). `run` and `ask_reader` get only statements that have passed it. */
    bool (*admit)(void *ctx, struct slice sql);
    void (*run)(void *ctx, struct slice sql);
    /* `planned`: the attempt was on the property columns. */
    struct query_outcome (*end)(void *ctx, bool planned);
    /* Optional, after a statement has run: true if the engine has replaced its failure. */
    bool (*recover)(void *ctx, struct slice sql);
    query_ask_fn *ask_reader; /* as the project */
    query_ask_fn *ask_owner;  /* with all rights: the columns' comments name other projects' keys */
};

/* Makes attempts until the latest is the one to report. It rewrites *sql on the way. */
void query_loop(const struct query_backend *backend, void *ctx, struct slice project,
                struct buf *sql, bool strict);

/* Reads a line "KEY\tNUMBER" for each filled column, if events_v2 is in time order. */
bool property_read_columns(query_ask_fn *owner, void *ctx, struct slice project, struct buf *rows);
bool property_find_column(struct slice rows, struct slice key, unsigned *column);

#define ERROR_GAP " [...] "
/* False if an error message is short enough. Otherwise ERROR_GAP replaces its middle, which quotes
 * the query, between *head and *tail, which has the advice. */
bool query_split_error(struct slice text, struct slice *head, struct slice *tail);

#endif
