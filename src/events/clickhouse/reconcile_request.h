/* reconcile_request: asks the job of events/reconcile to compare ClickHouse with what it has
 * confirmed. */
#ifndef CLICKHOUSE_RECONCILE_REQUEST_H
#define CLICKHOUSE_RECONCILE_REQUEST_H

#include "base/problem.h"
#include "worker/job.h"

/* Of the problems that list the removals which wait for `tallyman sinks adopt`. */
extern const char adoption_remedy[], decision_remedy[];
/* Whether `tallyman sinks adopt` deletes the events that a problem counts. */
enum adoption_effect : uint8_t { ADOPTION_KEEPS, ADOPTION_DELETES, ADOPTION_DELETES_IF_REVIEWED };
enum adoption_effect reconcile_adoption_effect(const struct problem *p);

/* The operator's decision on rows that a request may cover, although no event ID shows that. */
enum review_decision { DECISION_NONE, DECISION_DELETE, DECISION_KEEP };
/* It applies to the passes that begin while it is set. */
extern _Atomic enum review_decision reconcile_decision;

enum reconcile_scope {
    RECONCILE_CHANGES,
    RECONCILE_ALL /* every day, as if ClickHouse had restarted */
};

/* ---- any thread ---- */

/* The job's next step makes a pass, and the job is not idle until one has succeeded. */
void reconcile_soon(enum reconcile_scope scope);
/* Also blocks until that pass has ended. Returns its error. */
int reconcile_now(enum reconcile_scope scope, const atomic_bool *cancel, struct err *e) MUST_CHECK;
/* Rises whenever a pass finds that ClickHouse may have gone back to an earlier state. */
extern atomic_uint reconcile_rollbacks;

/* ---- for the job ---- */

/* Requests are numbered in order. This is static, because a request may outlive the job. */
extern struct reconcile_requests {
    _Atomic uint64_t asked, asked_for_all, done, failed;
} reconcile_requests;
/* Ends the requests up to `asked` with this error. */
void reconcile_fail(uint64_t asked, const struct err *e);

#endif
