/* The projects that use cookieless mode, and the random key of each UTC day.
 *
 * A key is written by the job that first uses it, so no stored event has an ID from a lost key. */
#ifndef STORE_COOKIELESS_H
#define STORE_COOKIELESS_H

#include "store/store.h"

#define COOKIELESS_KEY_BYTES 32

#define SCHEMA_COOKIELESS                                                   \
    "CREATE TABLE cookieless_projects(project INTEGER PRIMARY KEY) STRICT;" \
    "CREATE TABLE cookieless_keys(day INTEGER PRIMARY KEY,"                 \
    " secret BLOB NOT NULL CHECK(length(secret) = 32)) STRICT;"

/* Inside a job. */
int cookieless_set_mode(struct store *s, int64_t project, bool enabled, struct err *e) MUST_CHECK;
int cookieless_daily_key(struct store *s, int64_t received_ms, uint8_t key[COOKIELESS_KEY_BYTES],
                         struct err *e) MUST_CHECK;

/* On the event loop, about once a second: deletes keys whose day ended more than a day ago. */
void cookieless_expire_keys(struct store *s);

#endif
