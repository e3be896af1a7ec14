/* Queued events that ClickHouse rejects, and that are therefore not sent until they are retried.
 *
 * Quarantine is a row in delivery_quarantine beside the unchanged event. Triggers keep such events
 * out of delivery_ready, and drop the row when the event leaves the queue. All functions return the
 * errors of store_err; those that take a store run inside a job. */
#ifndef STORE_QUARANTINE_H
#define STORE_QUARANTINE_H

#include "base/uuid.h"
#include "store/store.h"

/* Does nothing if the event has left the queue or is already quarantined. */
int quarantine_add(struct store *s, int64_t event_id, int code, int64_t now_ms,
                   struct err *e) MUST_CHECK;
/* The code of a damaged row. It is ClickHouse's CHECKSUM_DOESNT_MATCH, for which no insert leads to
 * quarantine. */
#define QUARANTINE_DAMAGED 40
/* The same for a damaged row. Restores its project and UUID, so that it can be listed and
 * deleted. */
int quarantine_add_damaged(struct store *s, int64_t event_id, int64_t now_ms,
                           struct err *e) MUST_CHECK;
/* Between turns: raises or clears the problem for damaged events. */
void quarantine_report_damaged(struct store *s);
extern const struct problem_kind quarantine_damaged;
/* *requeued is false if the event is queued but not quarantined. ERR_NOT_FOUND if it is not in this
 * project's queue. */
int quarantine_retry(struct store *s, int64_t project, int64_t event_id, bool *requeued,
                     struct err *e) MUST_CHECK;

/* The progress of a bulk retry; it starts zeroed. */
struct quarantine_sweep {
    int64_t after_id;
    uint64_t requeued;
};
/* Requeues one slice of the project's events with this error code (0 for any). Returns STORE_AGAIN
 * until all are visited. An event that is quarantined again meanwhile is not visited twice. */
int quarantine_retry_all(struct store *s, int64_t project, int code, struct quarantine_sweep *sweep,
                         struct err *e) MUST_CHECK;

struct quarantine_entry {
    int64_t event_id, received_ms, quarantined_ms;
    struct uuid uuid;
    int code;
};
/* Calls `visit` for the entries after an event id, in order, until it returns false. */
int quarantine_list(struct store_reader *reader, int64_t project, int64_t after_id,
                    bool (*visit)(void *ctx, const struct quarantine_entry *entry), void *ctx,
                    struct err *e) MUST_CHECK;

#endif
