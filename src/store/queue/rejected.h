/* rejected: reads and clears a project's list of rejected events. */
#ifndef STORE_REJECTED_H
#define STORE_REJECTED_H

#include "base/buf.h"
#include "store/queue/queue.h"

/* Starts the reason of an entry that holds a whole request instead of one event. */
#define REJECTED_REQUEST_PREFIX "request refused: "

/* Inside a job: removes a slice of the entries up to through_id, and adds their number to *removed.
 * Returns STORE_AGAIN until none is left. The total of events ever rejected does not change. */
int rejected_clear(struct store *s, int64_t project, int64_t through_id, int64_t *removed,
                   struct err *e) MUST_CHECK;

/* Event loop. Returns 1 with the entry's arrival time, protocol and text, or 0 if there is none.
 * The slices point into `memory`, which must be empty. */
int rejected_read(struct store *s, int64_t project, int64_t id, struct buf *memory,
                  struct queue_rejected *out, struct err *e) MUST_CHECK;

#endif
