/* boot: the engine started, its tables made, its isolation proven. */
#ifndef ENGINE_BOOT_H
#define ENGINE_BOOT_H

#include <stdbool.h>

#include "base/err.h"
#include "events/engine/cold.h"
#include "events/engine/library.h"

#define TABLE_DIR_BYTES 256

struct engine {
    struct library_conn base;        /* keeps the engine running while others come and go */
    char table_dir[TABLE_DIR_BYTES]; /* of the events, from where the process works */
    char query_table_dir[TABLE_DIR_BYTES];
    char persons_dir[TABLE_DIR_BYTES], person_ids_dir[TABLE_DIR_BYTES];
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
void boot_stop(struct engine *engine);

#endif
