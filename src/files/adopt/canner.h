/* canner: recognizes a data directory of Canner and converts it in place.
 *
 * Receipts and uploads already have Tallyman's format. What Canner delivered is known only to its
 * delivery.sqlite, and moves into each file's .info (upload_info.adopted). */
#ifndef FILES_ADOPT_CANNER_H
#define FILES_ADOPT_CANNER_H

#include <stdbool.h>
#include <stdint.h>

#include "base/err.h"

#define CANNER_INDEX_KEPT "canner.sqlite" /* Canner's delivery.sqlite after the adoption */

/* Changes no file. This process must not have delivery.sqlite open, or it loses its locks. */
bool canner_owns(const char *data);
/* ERR_UNSUPPORTED, with the command to run, if canner_owns(data). */
int canner_refuse(const char *data, struct err *e) MUST_CHECK;

struct canner_counts {
    uint64_t delivered, undelivered, unfinished;
    uint64_t untraced; /* receipts with neither a file nor a record of a delivery */
};
struct canner_options {
    const char *const *renames; /* of projects, as "OLD=NEW" */
    unsigned rename_count;
    /* Called for each project once all checks have passed. */
    void (*project)(const char *name, const char *new_name);
};
/* Checks everything before its first change. Can be interrupted at any point and called again.
 * The caller holds DELIVERY_LOCK. ERR_LOCKED: Canner is running. ERR_USAGE: a rename is wrong. */
int canner_adopt(const char *data, const struct canner_options *options, struct canner_counts *out,
                 struct err *e) MUST_CHECK;

#endif
