/* The projects whose events are enriched with the country and with values for the profile. */
#ifndef STORE_ENRICHMENT_H
#define STORE_ENRICHMENT_H

#include "store/store.h"

#define SCHEMA_ENRICHMENT "CREATE TABLE enriched_projects(project INTEGER PRIMARY KEY) STRICT;"
/* Nothing reads this column. */
#define SCHEMA_ENRICHMENT_FROM_ZONE \
    "ALTER TABLE enriched_projects ADD COLUMN from_zone INTEGER NOT NULL DEFAULT 0;"

/* Inside a job. */
int enrichment_set(struct store *s, int64_t project, bool enabled, struct err *e) MUST_CHECK;

#endif
