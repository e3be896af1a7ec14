/* query: one request of the HTTP interface, understood but not yet run.
 *
 * Slices borrow from the request or its arena. Blocks: no. */
#ifndef ENGINE_QUERY_H
#define ENGINE_QUERY_H

#include <stdbool.h>
#include <stdint.h>

#include "base/arena.h"
#include "base/err.h"
#include "events/engine/budget.h"
#include "events/engine/library.h"

#define QUERY_SETTINGS_MAX 128
#define QUERY_PROJECT_MAX  64u

/* An error in ClickHouse's terms. */
struct query_error {
    unsigned code; /* enum code; 0: none */
    char text[2048];
};
void query_fail(struct query_error *e, unsigned code, const char *fmt, ...)
    __attribute__((format(printf, 3, 4)));

struct query {
    struct slice sql;  /* parameter query, or empty */
    struct slice body; /* the rest of the statement, or rows */
    struct slice format;
    struct slice database;
    struct slice id;                                /* query_id, or empty */
    bool reading;                                   /* GET */
    struct library_param param[LIBRARY_PARAMS_MAX]; /* names without "param_" */
    size_t param_count;
    struct library_param setting[QUERY_SETTINGS_MAX];
    size_t setting_count;

    struct engine *engine; /* its tables are synced before a change is answered (run_owner.c) */
    bool tiered;           /* parts may be in S3 */

    const struct budget *budget;

    struct slice project; /* empty: the owner asks */
    uint64_t serial;      /* identifies a project's query for run_cancel */
    uint64_t time_ms;     /* limits of a project's query */
    uint64_t rows_max;
    uint64_t bytes_max;
    uint64_t spill_bytes;
    uint64_t working_set; /* the number of the one that it reads, or 0 */
    struct slice user;    /* the distinct_id that TIMELINE_VIEW shows (views.h) */
    struct slice zone;    /* session_timezone; empty: UTC */
    bool report;          /* the server wrote the statement */
    bool small;           /* and compiling its expressions would take longer than running them */
    bool strict;          /* the query's conditions must not reach an index (views.h) */
};

/* Takes the URL's parameters. false with *e: malformed, too many, or one that this front has not
 * got (session_id, compress, decompress, role). */
bool query_take_url(struct query *q, struct slice url_query, struct arena *a,
                    struct query_error *e);
/* Takes a project and its limits; text forms of the headers, empty ones being absent. Call after
 * query_take_url. false with *e: a name or number that is none, settings, an unknown format. */
struct query_limits {
    struct slice time_ms, rows_max, bytes_max, spill_bytes, working_set;
};
bool query_take_project(struct query *q, struct slice project, const struct query_limits *limits,
                        struct query_error *e);

#endif
