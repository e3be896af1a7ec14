/* stall: measures how long each store has had work without finishing any.
 *
 * Time advances only through stall_tick, so a suspended process does not look stalled. */
#ifndef BASE_STALL_H
#define BASE_STALL_H

#include <stdbool.h>
#include <sys/queue.h>

enum stall_store { STALL_JOURNAL, STALL_QUEUE, STALL_UPLOADS, STALL_LOOP, STALL_STORES };

extern const char *const stall_names[STALL_STORES];

/* For a store with one writer. Its time runs from the first `true` until the next `false`. */
void stall_set_busy(enum stall_store store, bool busy);

/* Uploads have many writers, which also wait for their clients, so their disk calls are timed
 * instead. Only threads that set this flag count. Any completed sync is progress. */
extern _Thread_local bool stall_thread_uploads;
struct stall_call {
    TAILQ_ENTRY(stall_call) link;
    unsigned began;
};
void stall_call_begin(struct stall_call *call);
void stall_call_end(struct stall_call *call, bool synced);

/* Call once a second. A store is stalled after more than `limit_s` ticks. */
void stall_tick(unsigned limit_s);
/* How long the store has been without progress, or 0 if it is not stalled. */
unsigned stall_seconds(enum stall_store store);
/* The name of a stalled store, or NULL. */
const char *stall_find(void);

#endif
