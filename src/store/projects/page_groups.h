/* The patterns that name a project's pages in reports, as a JSON array of strings.
 *
 * A pattern begins with a slash. A segment `:name` matches one segment, a last segment `*` matches
 * any rest, and other segments match themselves. */
#ifndef STORE_PAGE_GROUPS_H
#define STORE_PAGE_GROUPS_H

#include "store/store.h"

#define PAGE_GROUPS_MAX  50
#define PAGE_GROUP_BYTES 200

#define SCHEMA_PAGE_GROUPS \
    "CREATE TABLE page_groups(project INTEGER PRIMARY KEY, patterns TEXT NOT NULL) STRICT;"

/* Returns ERR_INVALID_REQUEST, and names the first pattern that is not valid. */
int page_groups_check(struct slice patterns, struct err *e) MUST_CHECK;
/* Inside a job. `[]` removes the row. */
int page_groups_set(struct store *s, int64_t project, struct slice patterns,
                    struct err *e) MUST_CHECK;

#endif
