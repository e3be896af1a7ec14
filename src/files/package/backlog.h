/* backlog: counts the accepted files that are not yet verified at their destination. */
#ifndef ARTIFACT_PACKAGE_BACKLOG_H
#define ARTIFACT_PACKAGE_BACKLOG_H

#include <stdint.h>

#include "base/err.h"

struct backlog {
    uint64_t waiting, waiting_bytes; /* all that are not parked */
    uint64_t retrying, late;         /* subsets of the waiting files */
    uint64_t parked;
    int64_t oldest_accepted_at; /* of the waiting files, in Unix seconds; 0 if there are none */
};

/* Reads delivery.sqlite from any process or thread, in time proportional to the backlog. An empty
 * `project` means all. All zero if there is no index yet.
 * ERR_IO, ERR_CORRUPT, ERR_STORE_BUSY, ERR_NO_MEMORY. */
int backlog_read(const char *data, const char *project, struct backlog *out,
                 struct err *e) MUST_CHECK;

/* What a new destination means for a project's files. */
struct backlog_move {
    int64_t following; /* not yet sent, so they go there */
    int64_t staying;   /* sent or verified, and not archived */
};
/* Takes time proportional to all files. */
int backlog_count_move(const char *data, const char *project, struct backlog_move *out,
                       struct err *e) MUST_CHECK;

#endif
