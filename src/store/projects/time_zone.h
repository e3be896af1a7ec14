/* The time zone of each project's reports, for requests that name none. */
#ifndef STORE_TIME_ZONE_H
#define STORE_TIME_ZONE_H

#include "store/store.h"

#define SCHEMA_TIME_ZONES \
    "CREATE TABLE project_time_zones(project INTEGER PRIMARY KEY, zone TEXT NOT NULL) STRICT;"

/* Inside a job. */
int time_zone_set(struct store *s, int64_t project, struct slice zone, struct err *e) MUST_CHECK;

#endif
