/* deliver_follow: after a change of the projects' settings, finds the waiting packages whose
 * project now has another destination, and retries them there.
 *
 * Nothing is stored, so every start makes a pass. A late pass sends nothing to the old destination,
 * because each transfer checks its own plan first (deliver_follow_before_send). */
#include <stdio.h>

#include "base/log.h"
#include "files/delivery/deliver_internal.h"
#include "files/package/replan.h"
#include "files/package/request.h"
#include "os/os.h"
#include "store/destination/place.h"

constexpr uint64_t BATCH_NS = 50 * NS_PER_MS; /* so that deliveries go on */

/* A package also follows a new way to reach the same place. */
static bool has_moved(struct deliver *d, const struct delivery_plan *plan)
{
    struct artifact_sink now;

    return artifact_sinks_read(&d->sinks, slice_cstr(plan->project), &now, &(struct err){}) == 0 &&
           (!destination_same_place(DESTINATION_PLACE(&plan->to), DESTINATION_PLACE(&now)) ||
            strcmp(plan->to.credentials_file, now.credentials_file) != 0 ||
            !s3_location_equal(&plan->to.s3, &now.s3));
}

/* A plan that is outdated when it is sealed was adopted after a lost index, so its package was
 * probably delivered. It gets one attempt at its own destination, which finds it there. */
int deliver_follow_after_seal(struct deliver *d, const struct delivery_plan *plan, struct err *e)
{
    return has_moved(d, plan) ? replan_mark_maybe_delivered(d->index, plan->package_id, e) : 0;
}

bool deliver_follow_before_send(struct deliver *d, const struct delivery_work *work)
{
    bool maybe_delivered = work->attempts == 0 && work->maybe_files != 0;

    return work->task == DELIVERY_SEND && !maybe_delivered && has_moved(d, &work->plan) &&
           deliver_replan_own(d, work->package_id);
}

void deliver_follow_begin(struct deliver *d)
{
    d->follow = (struct deliver_follow){.active = true};
}

static void follow(struct deliver *d, const char *package_id)
{
    struct replan_candidate package;
    struct request retry = {.kind = REQUEST_RETRY};
    struct err why = {};

    if (replan_load(d->index, d->options->data, package_id, &package, &why) <= 0 ||
        !has_moved(d, &package.work.plan)) {
        return;
    }
    d->news = true;
    d->work_due_ms = 0;
    if (deliver_replan(d, package_id) == DELIVER_REPLAN_DONE) {
        return;
    }
    memcpy(retry.object_id, package.work.artifact.object_id, sizeof retry.object_id);
    if (request_put(d->options->data, &retry, &why) < 0) {
        log_line(LOG_WARN, "deliver", "%.*s follows its project only at its next attempt: %s",
                 DELIVER_SHORT_ID, retry.object_id, why.text);
    }
}

int deliver_follow_step(struct deliver *d, struct err *e)
{
    uint64_t end_ns = os_clock_mono_ns() + BATCH_NS;

    while (d->follow.active && !d->paused && os_clock_mono_ns() < end_ns) {
        int r = replan_next_waiting(d->index, &d->follow.cursor, e);

        d->follow.active = r > 0;
        if (r <= 0) {
            return r;
        }
        follow(d, d->follow.cursor.package_id);
    }
    return 0;
}
