/* pace: limits how often small inserts go to the embedded engine.
 *
 * An insert costs the same files and syncs for one row as for thousands, and must be merged later.
 * So a burst of inserts may go at once, and after that one per interval. */
#ifndef DELIVERY_PACE_H
#define DELIVERY_PACE_H

#include <stdint.h>

#define PACE_BURST      10u
#define PACE_EVENTS_NS  UINT64_C(8000000000)
#define PACE_PERSONS_NS UINT64_C(30000000000)

struct pace {
    uint64_t refilled_ns; /* when the whole burst is available again; start with 0 */
};

/* The earliest time of the next insert: at most an interval after the last one. */
static inline uint64_t pace_next_ns(const struct pace *p, uint64_t interval_ns)
{
    uint64_t slack_ns = (PACE_BURST - 1) * interval_ns;

    return p->refilled_ns > slack_ns ? p->refilled_ns - slack_ns : 0;
}

/* Counts an insert. One that was hurried leaves no debt. */
static inline void pace_count(struct pace *p, uint64_t interval_ns, uint64_t now_ns)
{
    uint64_t refilled_ns = (p->refilled_ns > now_ns ? p->refilled_ns : now_ns) + interval_ns;
    uint64_t latest_ns = now_ns + PACE_BURST * interval_ns;

    p->refilled_ns = refilled_ns < latest_ns ? refilled_ns : latest_ns;
}

#endif
