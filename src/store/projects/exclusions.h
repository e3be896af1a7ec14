/* What each project leaves out of its reports, as the JSON of its field `exclude`. */
#ifndef STORE_EXCLUSIONS_H
#define STORE_EXCLUSIONS_H

#include "store/store.h"

#define EXCLUSIONS_BYTES_MAX 8192

#define SCHEMA_EXCLUSIONS \
    "CREATE TABLE report_exclusions(project INTEGER PRIMARY KEY, rules TEXT NOT NULL) STRICT;"

/* Inside a job. Empty rules remove the row. */
int exclusions_set(struct store *s, int64_t project, struct slice rules, struct err *e) MUST_CHECK;

#endif
