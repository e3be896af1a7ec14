/* Decides how long patient jobs wait for others. sharing.h explains the rule. */
#include "store/sharing.h"

#include <sys/param.h>

#include "os/os.h"
#include "store/internal.h"

/* The patient jobs that are waiting, counted up to SHARING_JOBS_MAX. */
static unsigned count_patient(const struct store *s, bool *others)
{
    unsigned count = 0;

    *others = !TAILQ_EMPTY(&s->waiting[STORE_LARGE]) || !TAILQ_EMPTY(&s->waiting[STORE_BACKGROUND]);
    for (const struct store_job *job = TAILQ_FIRST(&s->waiting[STORE_SMALL]);
         job != NULL && count < SHARING_JOBS_MAX; job = TAILQ_NEXT(job, link)) {
        count += job->patient;
        *others |= !job->patient;
    }
    return count;
}

unsigned sharing_wait_ms(const struct store *s)
{
    bool others;
    unsigned count = count_patient(s, &others);

    /* A transaction that waits for the cluster's log must end as soon as that confirms it. */
    if (count == 0 || count >= s->sharing.expected || others || s->log.waiting) {
        return 0;
    }
    uint64_t until_ns = s->sharing.counted_ns + SHARING_WAIT_MS * NS_PER_MS;
    uint64_t now_ns = os_clock_mono_ns();
    return now_ns < until_ns ? (unsigned)((until_ns - now_ns) / NS_PER_MS) : 0;
}

unsigned sharing_expected(const struct store *s)
{
    return s->sharing.expected;
}

/* After a large group they would change nothing, and reading them would delay its responses. */
bool sharing_needs_arrivals(const struct store *s)
{
    return s->sharing.ended != 0 && s->sharing.ended < SHARING_JOBS_MAX;
}

/* The expected number falls by one with each commit, and with each period in which none came. So a
 * sender that has left delays the others once, and a burst is soon forgotten. */
void sharing_count(struct store *s)
{
    struct sharing *sharing = &s->sharing;
    bool others;

    if (sharing->ended == 0) {
        return;
    }
    uint64_t now_ns = os_clock_mono_ns();
    uint64_t periods = (now_ns - sharing->counted_ns) / (SHARING_WAIT_MS * NS_PER_MS);
    uint64_t fall = MAX(periods, 1);
    unsigned earlier = sharing->expected > fall ? sharing->expected - (unsigned)fall : 0;
    unsigned open = sharing->ended + count_patient(s, &others);

    *sharing = (struct sharing){.expected = MIN(MAX(open, earlier), SHARING_JOBS_MAX),
                                .counted_ns = now_ns};
}
