/* Converts local times to UTC with the system's time zone database. */
#ifndef CLIENT_IMPORT_ZONE_H
#define CLIENT_IMPORT_ZONE_H

#include "base/buf.h"
#include "base/err.h"

struct import_zone {
    struct buf periods; /* empty for UTC; the caller frees it */
};

/* Fails with ERR_USAGE for an unknown name. It sets TZ, so call it before any thread starts. */
int import_zone_load(struct import_zone *zone, const char *name, struct err *e) MUST_CHECK;
/* `local_us` is the local time, read as if it were UTC. A time that the clocks skipped or repeated
 * gets the offset from before the change. Times outside 1900 to 2299 are returned unchanged. */
int64_t import_zone_to_utc(const struct import_zone *zone, int64_t local_us);

#endif
