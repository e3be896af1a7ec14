/* mutation: corrections and deletions of events, from acceptance to acknowledgement.
 *
 * mutation_audit has one permanent row for each mutation, without event data. An event's head is
 * its newest row that is not cancelled. mutation_outbox holds what is still to be sent.
 *
 *   state       in the outbox   next
 *   pending     yes             applied, rejected, superseded (a correction, by a deletion)
 *   rejected    yes             pending (retry), cancelled or superseded (a correction)
 *   applied     no              pending (a deletion that ClickHouse has lost)
 *   the others  no
 *
 * Functions that take a store and write must run inside a store job. */
#ifndef STORE_MUTATION_H
#define STORE_MUTATION_H

#include "store/queue/queue.h"

#define MUTATION_OUTBOX_MAX       1000
#define MUTATION_OUTBOX_BYTES_MAX (64 << 20)

/* Positive error codes are ClickHouse's. */
#define MUTATION_ERROR_NO_ORIGINAL (-1) /* neither the queue nor ClickHouse has the event */
#define MUTATION_ERROR_OUTDATED    (-2) /* ClickHouse has a tombstone or a newer revision */
#define MUTATION_ERROR_LOST        (-3) /* of an applied correction: ClickHouse no longer has it */
#define MUTATION_ERROR_GIVEN_UP    (-4) /* the same, and the operator has accepted that */

struct mutation {
    int64_t revision, project, event_id;
    struct uuid uuid;
    bool deletion;
    struct slice actor, reason, state;
    int64_t error_code, accepted_ms, applied_ms;
    int64_t received_ms; /* of the original if it was queued at acceptance, else 0 */
    uint64_t route;      /* likewise; see shard_layout.h */
    int64_t stored_ms,
        stored_revision;  /* the receipt time and revision of the row that it replaces */
    struct slice payload; /* of a correction in the outbox: the new content as a ClickHouse row */
};

struct event_head {
    int64_t event_id; /* 0: the event is unknown */
    int64_t revision;
    int64_t received_ms; /* if queued */
    uint64_t route;      /* likewise */
    bool queued, quarantined, deleted;
    bool pending, rejected; /* the revision is in the outbox; and it is set aside there */
};

/* Adds what ClickHouse holds, which wins where it is newer. */
void event_head_merge(struct event_head *head, const struct event_head *remote);
/* Event loop. Merges `remote` unless it is NULL. */
int mutation_head(struct store *s, int64_t project, const struct uuid *uuid,
                  const struct event_head *remote, struct event_head *out,
                  struct err *e) MUST_CHECK;
/* Records m on top of the head, and fills its revision, event id and times. A deletion also drops
 * the queued original. ERR_EVENT_DELETED and ERR_MUTATION_PENDING change nothing, and neither does
 * ERR_OUTBOX_FULL. */
int mutation_accept(struct store *s, const struct event_head *head, struct mutation *m,
                    struct err *e) MUST_CHECK;
/* These two do nothing if the mutation has left the outbox meanwhile. */
int mutation_applied(struct store *s, const struct mutation *m, struct err *e) MUST_CHECK;
int mutation_rejected(struct store *s, const struct mutation *m, struct err *e) MUST_CHECK;
/* Puts an applied deletion into the outbox again, whatever its limit. Returns 1, 0 if the revision
 * is no such deletion, or an error. */
int mutation_resend(struct store *s, int64_t revision, struct err *e) MUST_CHECK;
/* ERR_NOT_FOUND, or ERR_CONFLICT unless the mutation is rejected (and, to cancel, a correction). */
int mutation_retry(struct store *s, int64_t project, int64_t revision, struct err *e) MUST_CHECK;
int mutation_cancel(struct store *s, int64_t project, int64_t revision, struct err *e) MUST_CHECK;
/* Retries all rejected deletions of the project. */
int mutation_retry_deletions(struct store *s, int64_t project, struct err *e) MUST_CHECK;

/* ---- mutation_read.c: on any connection ---- */

struct mutation_counts {
    int64_t pending, rejected; /* pending includes the rejected ones */
};
/* project 0: all projects. */
int mutation_count(struct sqlite3 *db, int64_t project, struct mutation_counts *out,
                   struct err *e) MUST_CHECK;
void mutation_update_metrics(struct sqlite3 *db);

struct mutation_filter {
    int64_t project; /* 0: all projects, with `outbox` only */
    int64_t after_revision;
    const struct uuid *uuid; /* NULL: any */
    struct slice state;      /* empty: any */
    bool outbox;             /* only mutations in the outbox */
};
/* Calls fn in revision order until it returns non-zero. m is valid during the call. */
typedef int mutation_fn(void *ctx, const struct mutation *m, struct err *e);
int mutation_each(struct sqlite3 *db, const struct mutation_filter *filter, mutation_fn *fn,
                  void *ctx, struct err *e) MUST_CHECK;
/* Copies a payload from the outbox; it is empty if there is none. */
int mutation_payload(struct sqlite3 *db, int64_t revision, struct arena *arena, struct slice *out,
                     struct err *e) MUST_CHECK;
/* Copies a queued or quarantined event. out->id is 0 if it is not in the queue, or is damaged. */
int mutation_queued_original(struct sqlite3 *db, int64_t project, const struct uuid *uuid,
                             int64_t event_id, struct arena *arena, struct queue_row *out,
                             struct err *e) MUST_CHECK;

#endif
