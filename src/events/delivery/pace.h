/* pace: limits how often small inserts go to ClickHouse.
 *
 * An insert costs the same files and syncs for one row as for thousands, and must be merged later.
 * So the embedded engine may get a burst of inserts at once, and after that one per interval. A
 * query first has the waiting rows inserted, so a site with more rows gets a shorter interval.
 *
 * An external ClickHouse has readers that cannot ask for the waiting rows. Only a busy site's
 * inserts are held there, for a second. */
#ifndef DELIVERY_PACE_H
#define DELIVERY_PACE_H

#include <stdint.h>

#define PACE_BURST    10u
#define PACE_FEW_ROWS 100u

/* The interval after an insert of up to PACE_FEW_ROWS rows, and after a larger one. */
struct pace_intervals {
    uint64_t few_ns, more_ns;
};
#define PACE_EVENTS  ((struct pace_intervals){UINT64_C(30000000000), UINT64_C(8000000000)})
#define PACE_PERSONS ((struct pace_intervals){UINT64_C(60000000000), UINT64_C(30000000000)})

/* The interval after an insert of more than PACE_FEW_ROWS rows into an external ClickHouse. */
#define PACE_EXTERNAL_MS 1000u

struct pace {
    uint64_t refilled_ns; /* when the whole burst is available again; start with 0 */
};

static inline uint64_t pace_slack_ns(struct pace_intervals intervals)
{
    return (PACE_BURST - 1) * intervals.few_ns;
}

/* The earliest time of the next insert: at most an interval after the last one. */
static inline uint64_t pace_next_ns(const struct pace *p, struct pace_intervals intervals)
{
    uint64_t slack_ns = pace_slack_ns(intervals);

    return p->refilled_ns > slack_ns ? p->refilled_ns - slack_ns : 0;
}

/* Counts an insert. One that was hurried leaves no debt. */
static inline void pace_count(struct pace *p, struct pace_intervals intervals, uint64_t rows,
                              uint64_t now_ns)
{
    uint64_t interval_ns = rows <= PACE_FEW_ROWS ? intervals.few_ns : intervals.more_ns;
    uint64_t refilled_ns = (p->refilled_ns > now_ns ? p->refilled_ns : now_ns) + interval_ns;
    uint64_t latest_ns = now_ns + pace_slack_ns(intervals) + interval_ns;

    p->refilled_ns = refilled_ns < latest_ns ? refilled_ns : latest_ns;
}

#endif
