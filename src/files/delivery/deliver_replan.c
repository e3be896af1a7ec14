/* deliver_replan: decides when a package switches to its project's current settings.
 *
 * A plan is outdated when the current settings would give a different, valid one. A retry request
 * replaces an outdated plan (artifact/package/replan.c has the steps). The request file is removed
 * only afterwards, so a crash repeats the replacement. */
#include "base/log.h"
#include "files/delivery/deliver_folder.h"
#include "files/delivery/deliver_internal.h"
#include "files/package/replan.h"
#include "store/destination/destination.h"

/* Returns 1 and the new plan if the plan of `work` is outdated, 0 if not, or a temporary error. */
static int revise(struct deliver *d, const struct delivery_work *work, struct delivery_plan *out,
                  struct err *e)
{
    struct delivery_artifact first = work->artifact;
    struct artifact_sink settings;
    struct receipt receipt;
    int r = receipt_load(d->uploads, slice_cstr(first.object_id), &receipt, e);

    if (r == 0) {
        first.accepted_at = receipt.accepted_at; /* {{DATE}} is the receipt's, as in a build */
        r = artifact_sinks_read_owner(&d->sinks, first.project, first.accepted_at, &settings,
                                      nullptr, e);
    }
    if (r == 0) {
        r = deliver_folder_fill(d->uploads, first.object_id, work->plan.members > 0, &settings, e);
    }
    if (r == 0) {
        r = delivery_plan_revise(&work->plan, &first, &settings, out, e);
    }
    return r == ERR_NOT_FOUND || r == ERR_CORRUPT || r == ERR_INVALID_PROJECT ? 0 : r;
}

bool deliver_plan_outdated(struct deliver *d, const struct delivery_work *work)
{
    struct delivery_plan plan;
    struct err ignored = {0};

    return revise(d, work, &plan, &ignored) > 0;
}

void deliver_release_outdated_hold(struct deliver *d, const char *project)
{
    const char *cause = delivery_index_project_hold_cause(d->index, project, deliver_now_ms());
    struct replan_candidate package;
    struct err ignored = {0};

    if (cause != NULL && replan_load(d->index, d->options->data, cause, &package, &ignored) > 0 &&
        deliver_plan_outdated(d, &package.work)) {
        delivery_index_release_project(d->index, project);
        d->news = true;
    }
}

/* The Archive lists a file some time after it has stored it. */
static bool may_still_appear(const struct deliver *d, const struct replan_candidate *package)
{
    return strcmp(package->work.plan.to.sink, DESTINATION_ARCHIVE) == 0 &&
           deliver_now_ms() - package->payload_sent_at * 1000 <
               (int64_t)d->options->endpoints.answer_ms;
}

static enum deliver_replan_result replan(struct deliver *d, const char *object_id, bool is_own,
                                         bool *replaced)
{
    struct replan_candidate package;
    struct delivery_plan plan;
    struct err e = {0};
    int r = replan_load(d->index, d->options->data, object_id, &package, &e);

    if (r > 0) {
        r = revise(d, &package.work, &plan, &e);
    }
    if (r == 0 || r == ERR_CORRUPT) {
        return DELIVER_REPLAN_DONE; /* the retry itself reports a damaged index */
    }
    if (r > 0 && ((package.in_progress && !is_own) || may_still_appear(d, &package))) {
        return DELIVER_REPLAN_WAIT;
    }
    if (r > 0) {
        r = replan_commit(d->index, d->options->data, &plan, deliver_now_ms(), &e);
    }
    if (r < 0) {
        char shown[DELIVER_SHOWN_MAX];
        deliver_shown(shown, e.text);
        log_line(LOG_WARN, "deliver", "the retry of %.*s is postponed: %s", DELIVER_SHORT_ID,
                 object_id, shown);
        return DELIVER_REPLAN_FAILED;
    }
    log_line(LOG_INFO, "deliver", "%.*s now uses the current settings of project %s",
             DELIVER_SHORT_ID, delivery_plan_label(&plan), plan.project);
    *replaced = true;
    return DELIVER_REPLAN_DONE;
}

enum deliver_replan_result deliver_replan(struct deliver *d, const char *object_id)
{
    return replan(d, object_id, false, &(bool){});
}

bool deliver_replan_own(struct deliver *d, const char *package_id)
{
    bool replaced = false;

    (void)replan(d, package_id, true, &replaced);
    return replaced;
}
