/* replica_wait: paces the statements that every replica must confirm, and names one that lags.
 *
 * A failed attempt stays in every replica's queue, which ClickHouse limits, so the pause between
 * attempts doubles. */
#ifndef CLEANUP_REPLICA_WAIT_H
#define CLEANUP_REPLICA_WAIT_H

#include "events/clickhouse/script.h"

/* Zeros are always correct. Times are monotonic. */
struct replica_wait {
    uint64_t failing_since_ns, next_attempt_ns;
    char laggard[100], cause[100];
};

/* Returns 0 if an attempt may begin, and the last one's error during the pause. With `withdraw`,
 * it first kills the earlier attempts, which must have been mutations that match no row. */
int replica_wait_begin(struct replica_wait *w, struct script *s, bool withdraw,
                       struct err *e) MUST_CHECK;
/* Call after the script has failed in an attempt, with its error. Returns the error to report. */
int replica_wait_fail(struct replica_wait *w, struct script *s, struct err *e) MUST_CHECK;

#endif
