/* Which days of the table of visits a report may read. These functions touch only memory. */
#include <stdlib.h>
#include <sys/param.h>

#include "base/thread.h"
#include "events/table/visits/visit_state.h"
#include "os/os.h"

#define ENV_EAGER  "TALLYMAN_VISITS_EAGER"
#define EVENTS_MIN 500000u
#define AGE_MAX_MS (3 * (int64_t)HOUR_MS) /* the builder is paused, or cannot keep up */

struct visit_state visits = {.mutex = PTHREAD_MUTEX_INITIALIZER,
                             .working = PTHREAD_RWLOCK_INITIALIZER,
                             .replacing = PTHREAD_RWLOCK_INITIALIZER};

bool visit_is_eager(void)
{
    return getenv(ENV_EAGER) != NULL;
}

uint64_t visit_events_min(void)
{
    return visit_is_eager() ? 1 : EVENTS_MIN;
}

unsigned visit_count_removals(const struct visit_project *p)
{
    return p->removals + visits.table->sessions.clearings;
}

struct visit_project *visit_find_project(const char *name)
{
    struct visit_project *p = visits.projects;

    while (p != NULL && strcmp(p->name, name) != 0) {
        p = p->next;
    }
    return p;
}

static bool find_days(const struct visit_project *p, const struct visit_period *period,
                      struct visit_source *out)
{
    uint64_t events = 0;

    /* The days of another zone begin less than one earlier or later. */
    *out = (struct visit_source){.first_day = MAX(period->since_s / VISIT_DAY_S - 1, 1),
                                 .last_day = period->until_s / VISIT_DAY_S,
                                 .as_of_ms = p->surveyed_ms,
                                 .removals = visit_count_removals(p)};
    if (p->rules != period->rules || out->removals != p->surveyed_removals ||
        out->first_day < p->first_day || out->last_day > p->last_day) {
        return false;
    }
    for (const struct visit_day *d = p->days; d < p->days + p->count; d++) {
        if (d->day < out->first_day || d->day > out->last_day) {
            continue;
        }
        if (!d->built) {
            return false;
        }
        events += d->events;
        out->rows += d->rows;
        out->checksum += d->rows * (d->stamp + p->rules);
        out->as_of_ms = MIN(out->as_of_ms, d->as_of_ms);
    }
    return events >= visit_events_min() &&
           llabs((int64_t)os_clock_real_ms() - out->as_of_ms) <= AGE_MAX_MS;
}

bool visit_table_read(const struct visit_period *period, struct visit_source *out)
{
    mutex_lock(&visits.mutex);
    struct visit_project *p = visit_find_project(period->project);
    bool usable = p != NULL && visits.wanted && find_days(p, period, out);
    if (p != NULL && visits.worker != NULL) {
        p->asked = true;
        worker_notify(visits.worker);
    }
    mutex_unlock(&visits.mutex);
    return usable;
}

enum visit_verdict visit_table_check(const struct visit_period *period,
                                     const struct visit_source *source, uint64_t rows,
                                     uint64_t checksum)
{
    enum visit_verdict verdict = VISITS_CHANGED;
    struct visit_source now;

    mutex_lock(&visits.mutex);
    const struct visit_project *p = visit_find_project(period->project);
    /* Rows that are dropped during a statement can be missing from only some of its SELECTs. */
    if (p != NULL && visit_count_removals(p) == source->removals) {
        if (rows == source->rows && checksum == source->checksum) {
            verdict = VISITS_HELD;
        } else if (!p->replacing && find_days(p, period, &now) && now.rows == source->rows &&
                   now.checksum == source->checksum) {
            verdict = VISITS_LOST;
        }
    }
    mutex_unlock(&visits.mutex);
    if (verdict == VISITS_LOST) {
        visit_table_doubt(period->project, false);
    }
    return verdict;
}

void visit_table_doubt(const char *project, bool damaged)
{
    if (damaged) {
        visits.damaged = true;
    }
    visit_table_invalidate(slice_cstr(project));
}

void visit_table_invalidate(struct slice project)
{
    mutex_lock(&visits.mutex);
    for (struct visit_project *p = visits.projects; p != NULL; p = p->next) {
        if (project.len == 0 || slice_eq(project, slice_cstr(p->name))) {
            p->removals++;
        }
    }
    if (visits.worker != NULL) {
        worker_notify(visits.worker);
    }
    mutex_unlock(&visits.mutex);
}
