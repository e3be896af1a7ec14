/* How an erasure says what it waits for, and how it ends. */
#include "jobs/erasure_common.h"

#include <stdio.h>

#include "base/ensure.h"
#include "base/log.h"
#include "events/cleanup/erasure_report.h"
#include "events/clickhouse/script.h"
#include "os/os.h"
#include "store/disk_reserve.h"

const struct problem_kind erasure_stalled = {
    .code = "erasure_stalled",
    .title = "A user's erasure is not finishing",
    .remedy = "Fix the cause; the server retries. If ClickHouse rejected deletions, repeat the "
              "erasure afterwards. `tallyman person erasures PROJECT` lists the erasures."};

int obstacle_set(struct obstacle *o, const char *what)
{
    (void)snprintf(o->waiting, sizeof o->waiting, "%.*s", (int)sizeof o->waiting - 1, what);
    return JOB_AGAIN;
}

int obstacle_after_step(struct obstacle *o, struct job *job, int r, const struct err *e)
{
    struct script *s = job->clickhouse;
    enum hold hold = s->hold;
    bool denied = s->failed && s->result.code == CODE_ACCESS_DENIED;
    const char *laggard = s->laggard != nullptr    ? s->laggard
                          : s->replicas_unfinished ? ""
                                                   : nullptr;

    script_reset(s, false);
    if (r == 0 || r == ERR_GONE) {
        return r;
    }
    /* Some statements have a script of their own. */
    if (r == ERR_ENGINE_UNAVAILABLE && clickhouse_is_starting(s->target)) {
        hold = HOLD_STARTING;
    }
    if (hold != HOLD_NONE) {
        o->postponed = hold_ends_by_itself(hold);
        return obstacle_set(o, hold_text(hold));
    }
    if (r == ERR_CONFLICT) {
        (void)obstacle_set(o, e->text);
    } else if (r < 0 && laggard != nullptr) {
        (void)snprintf(o->waiting, sizeof o->waiting, "%s" REPLICAS_LAG, laggard);
    } else if (r < 0 && denied) {
        o->blocked = true;
        (void)obstacle_set(o,
                           "the ClickHouse user lacks a right; `tallyman status` names the grant");
    } else if (r == ERR_ENGINE_UNAVAILABLE) { /* the cause can name paths and URLs */
        (void)obstacle_set(o, "a request to ClickHouse failed; `tallyman status` says why");
    } else if (r < 0) {
        (void)obstacle_set(o, "a step failed; `tallyman status` says why");
    }
    return r;
}

bool obstacle_report(const struct obstacle *o, struct job *job, const char *subject,
                     const struct user_erasure *x, const char *step)
{
    (void)snprintf(job->waiting, sizeof job->waiting, "erasure %lld, at the step \"%s\"%s%.140s",
                   (long long)x->id, step, o->waiting[0] != '\0' ? ": " : "", o->waiting);
    if (o->waiting[0] == '\0' || o->postponed ||
        (!o->blocked && (int64_t)os_clock_real_ms() - x->requested_ms <= ERASURE_STALLED_MS)) {
        return false;
    }
    problem_raise(&erasure_stalled, subject, "erasure %lld of project %s: %s", (long long)x->id,
                  x->project_name, o->waiting);
    return true;
}

struct ending {
    struct user_erasure *x;
    struct buf places;
};

static int finish_job(void *ctx, struct store *s, struct err *e)
{
    struct ending *ending = ctx;
    struct user_erasure *x = ending->x;
    int r = user_erasure_finish(s, x, buf_slice(&ending->places), e);

    x->blocked = false;
    x->waiting[0] = '\0';
    return r != 0 ? r : user_erasure_save(s, x, e);
}

int erasure_conclude(struct job *job, struct user_erasure *x, bool scrubbed_all, struct err *e)
{
    const struct erasure_report report = {x, job->clickhouse->target, job->db, scrubbed_all};
    struct ending ending = {.x = x};

    ensure(x->physical ? x->step == ERASURE_DATABASE || x->step == ERASURE_LIFETIME
                       : x->step == ERASURE_TOMBSTONES);
    int r = erasure_report_put(&report, &ending.places, e);
    disk_reserve_release();
    r = r != 0 ? r : worker_commit(job->worker, finish_job, &ending, e);
    buf_free(&ending.places);
    if (r == 0) {
        log_line(LOG_INFO, "erasures", "erasure %lld of project %s is done", (long long)x->id,
                 x->project_name);
    }
    return r;
}
