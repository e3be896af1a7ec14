/* sharing: lets browsers' requests share a commit.
 *
 * Steady traffic would otherwise get a commit for nearly every request, which costs more than the
 * request itself. So if only patient jobs are waiting, the next transaction begins once there are
 * as many as were recently open at once, or SHARING_WAIT_MS after the last patient job ended.
 *
 * Senders that wait for each response never have more requests open than there are senders, so the
 * transaction begins as soon as all of them have sent one. Independent visitors keep arriving
 * during a commit, which raises the number until the time limit applies.
 *
 * Nothing here is durable, and it only delays the start of a transaction. Loop thread. */
#ifndef STORE_SHARING_H
#define STORE_SHARING_H

#include <stdbool.h>
#include <stdint.h>

#define SHARING_WAIT_MS  10u
#define SHARING_JOBS_MAX 16u /* more would save little */

struct sharing {
    unsigned ended;    /* patient jobs, since they were last counted */
    unsigned expected; /* how many were recently open at once */
    uint64_t counted_ns;
};

struct store;
/* How long the next store_turn should wait for more jobs. 0: it should run now. */
unsigned sharing_wait_ms(const struct store *s);
/* The number of patient jobs that ends a wait. */
unsigned sharing_expected(const struct store *s);
/* After store_turn: true if the caller should submit the requests that have arrived meanwhile. In
 * any case it then calls sharing_count, before it sends a response. */
bool sharing_needs_arrivals(const struct store *s);
void sharing_count(struct store *s);

#endif
