/* boot: the engine started, its tables made, its isolation proven. */
#ifndef ENGINE_BOOT_H
#define ENGINE_BOOT_H

#include <stdbool.h>

#include "base/err.h"
#include "events/engine/cold.h"
#include "events/engine/library.h"

struct engine {
    struct library_conn base; /* keeps the engine running while others come and go */
    bool uuid_order;          /* of a new events table */
    struct buf table_dirs;    /* of events and persons, each ending in a NUL */
    struct budget budget;
    bool has_property_views;
    bool tiered;             /* parts may be in S3 */
    bool open;               /* projects may query */
    char closed_reason[512]; /* else why not */
};

/* After files_prepare and library_load. Blocks for as long as loading takes. 0, or ERR_IO: the
 * engine or the tables would not be made. A failed self-test is no failure: it leaves `open`
 * false. */
int boot_start(struct engine *engine, struct cold *cold, struct err *e) MUST_CHECK;
/* Runs sql with all rights during the start, and appends its rows to data unless that is NULL. */
int boot_statement(struct engine *engine, const char *sql, struct buf *data,
                   struct err *e) MUST_CHECK;
/* 1 if the query returns a row, 0 if not, or an error. */
int boot_has_rows(struct engine *engine, const char *query, struct err *e) MUST_CHECK;
int boot_run_if(struct engine *engine, const char *query, const char *sql,
                struct err *e) MUST_CHECK;
/* Any thread. Makes the names of the parts in all tables of events and persons durable. */
int boot_sync_tables(struct engine *engine, struct err *e) MUST_CHECK;
/* Any thread. Makes new table definitions durable, and follows a replacement of events_v2. */
int boot_follow_tables(struct engine *engine, struct err *e) MUST_CHECK;

#endif
