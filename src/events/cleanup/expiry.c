/* The job that deletes expired events, and measures projects that have a size limit. One statement
 * covers all projects, because each one makes a new version of every part. */
#include <stdio.h>

#include "base/hash.h"
#include "base/problem.h"
#include "events/cleanup/cleanup.h"
#include "events/cleanup/deleter.h"
#include "events/clickhouse/reconcile_request.h"
#include "events/schema/events_schema.h"
#include "events/table/sessions/session_table.h"
#include "events/table/sessions/working_set.h"
#include "events/table/visits/visit_table.h"
#include "os/os.h"
#include "store/projects/control.h"
#include "store/projects/event_retention.h"

#define CHECK_NS       (3600 * NS_PER_S)
#define WAIT_MS        1000u
#define EXPORT_POLL_MS 5000u
/* On a tiered table every deletion copies all parts, so they are a week apart. */
#define TIERED_STEP_DAYS 7

static const struct problem_kind held = {
    .code = "event_retention_held",
    .title = "An event retention is waiting for confirmation",
    .remedy = "Check the server's clock, and that the retention is still wanted. Then repeat "
              "`tallyman event-retention set ID --days N`, or run `tallyman event-retention clear "
              "ID`."};
static const struct problem_kind stalled = {
    .code = "event_retention_stalled",
    .title = "Expired events are not being deleted",
    .remedy = "Check ClickHouse and its free disk space. The user of an external ClickHouse needs "
              "`ALTER DELETE`. The server retries."};

struct expiry {
    uint64_t due_ns, clock_ns;
    uint32_t held_crc;   /* of the projects that are reported as held */
    uint32_t behind_crc; /* of those that wait for an export */
    unsigned rollbacks;  /* reconcile_rollbacks when a round last became due */
};

struct pass {
    struct job *job;
    struct expiry *expiry;
    bool any, any_active, any_deleting, report_held;
    uint32_t held_crc, behind_crc;
};

static int finish_job(void *expired, struct store *s, struct err *e)
{
    return event_retention_finish(s, buf_slice(expired), e);
}

static int delete_expired(struct job *job, struct expiry *x, struct err *e)
{
    static const char *const tables[] = {EVENT_TABLES, NULL};
    struct buf expired = {0}, condition = {0};
    int r = event_retention_put_events(job->db, &condition, e);

    r = r != 0 ? r : event_retention_put_deleting(job->db, &expired, e);
    if (r == 0 && condition.len != 0 && expired.len != 0) {
        if (!deleter_is_running(job->deleter, &condition)) {
            expired_parts_drop(job, &condition);
        }
        r = deleter_run(job,
                        &(struct deletion){
                            {.reason = REMOVAL_RETENTION}, tables, &condition, .recurring = true},
                        e);
        r = r != 0 ? r : session_table_repair(job, &expired, true, e);
        if (r == 0) {
            visit_table_invalidate(SLICE(""));
            working_set_forget(nullptr);
        }
        struct err cause = {0};
        int removed = r != 0 ? 0 : empty_parts_remove(job, &cause);
        r = r != 0 ? r : worker_commit(job->worker, finish_job, &condition, e);
        if (r == 0 && removed != 0) { /* retried in a new round, so that the cutoff advances */
            x->due_ns = 0;
            *e = cause;
            r = removed;
        }
    }
    buf_free(&expired);
    buf_free(&condition);
    return r;
}

/* ---- the schedule ---- */

static void survey_project(void *ctx, const struct event_retention *retention)
{
    struct pass *p = ctx;
    char name[PROJECT_NAME_MAX + 1];
    static const char *const causes[] = {
        [RETENTION_HELD_RESTORED] = "it was restored from a backup",
        [RETENTION_HELD_CLOCK] = "the clock is over 30 days past the last deletion",
        [RETENTION_HELD_FOR_A_DAY] = ("the clock has advanced by over two days at once. It "
                                      "continues after a day of running time")};

    p->any = true;
    if (retention->hold == RETENTION_NOT_HELD) {
        p->any_active = true;
        p->any_deleting = p->any_deleting || retention->deleting_ms > 0;
        if (retention->awaits_export) {
            p->behind_crc = crc32c(p->behind_crc, &retention->project, sizeof retention->project);
        } else if (retention->is_partial) {
            p->expiry->due_ns = 0;
        }
        return;
    }
    (void)snprintf(name, sizeof name, "%.*s", (int)retention->name.len, retention->name.ptr);
    p->held_crc = crc32c(p->held_crc, name, strlen(name) + 1);
    if (p->report_held) {
        problem_raise(&held, name, "its %lld-day retention deletes nothing, because %s",
                      (long long)retention->days, causes[retention->hold]);
    }
}

static int survey(struct pass *p, struct err *e)
{
    int r = event_retention_each(p->job->db, 0, survey_project, p, e);

    if (r != 0 || p->held_crc == p->expiry->held_crc) {
        return r;
    }
    problem_clear(&held, NULL);
    p->held_crc = 0;
    p->report_held = true;
    r = event_retention_each(p->job->db, 0, survey_project, p, e);
    p->expiry->held_crc = p->held_crc;
    return r;
}

static int clock_job(void *ran_ms, struct store *s, struct err *e)
{
    return event_retention_note_clock(s, *(int64_t *)ran_ms, e);
}

/* Also while deliveries are paused, so that a long pause does not look like a jump. */
static int watch_clock(struct pass *p, struct err *e)
{
    uint64_t now_ns = os_clock_mono_ns(), last_ns = p->expiry->clock_ns;
    int64_t ran_ms = last_ns != 0 ? (int64_t)((now_ns - last_ns) / NS_PER_MS) : 0;

    if (!p->any || (last_ns != 0 && now_ns - last_ns < CHECK_NS)) {
        p->expiry->clock_ns = p->any ? last_ns : 0;
        return 0;
    }
    int r = worker_commit(p->job->worker, clock_job, &ran_ms, e);
    p->expiry->clock_ns = r == 0 ? now_ns : last_ns;
    *p = (struct pass){.job = p->job, .expiry = p->expiry};
    return r != 0 ? r : survey(p, e);
}

static int begin_job(void *job, struct store *s, struct err *e)
{
    return event_retention_begin(s, ((struct job *)job)->env->tiered ? TIERED_STEP_DAYS : 1, e);
}

/* Rounds are hourly, because a late delivery can bring expired events. One is also due when an
 * export has caught up, or ClickHouse has gone back. */
static int expire(struct pass *p, struct err *e)
{
    const struct script *s = p->job->clickhouse;
    struct expiry *x = p->expiry;
    int r = 0;

    if (x->behind_crc != p->behind_crc || x->rollbacks != reconcile_rollbacks) {
        x->behind_crc = p->behind_crc;
        x->rollbacks = reconcile_rollbacks;
        x->due_ns = 0;
    }
    if (p->any_active && os_clock_mono_ns() >= x->due_ns) {
        r = worker_commit(p->job->worker, begin_job, p->job, e);
        x->due_ns = r != 0 ? 0 : os_clock_mono_ns() + CHECK_NS;
    }
    r = r != 0 ? r : delete_expired(p->job, x, e);
    if (r == 0) {
        problem_clear(&stalled, NULL);
    } else if (r < 0 && r != ERR_NOT_READY && !s->unreachable && s->hold == HOLD_NONE) {
        problem_raise(&stalled, "", "%s", e->text); /* delivery reports an outage */
    }
    if (r == 0 && p->behind_crc != 0) {
        p->job->next_ms = EXPORT_POLL_MS;
    }
    return r;
}

int expiry_step(struct job *job, struct err *e)
{
    struct pass p = {.job = job, .expiry = JOB_STATE(job, struct expiry)};
    struct script *s = job->clickhouse;
    struct err size_error = {0};
    int r = survey(&p, e);

    r = r != 0 ? r : watch_clock(&p, e);
    int postponed = p.any_deleting ? JOB_AGAIN : 0;
    if (r != 0 || !script_may(s, USE_WRITE)) {
        return r != 0 ? r : postponed;
    }
    r = script_may(s, USE_DELETE) ? expire(&p, e) : postponed;
    int measured = stored_size_measure_next(job, &size_error);
    if (r < 0 && s->unreachable && s->target->embedded) {
        job->next_ms = WAIT_MS;
        return JOB_RETRY;
    }
    if (r < 0 || measured == 0) {
        return r;
    }
    *e = size_error;
    if (measured > 0) {
        job->next_ms = 0;
    }
    return measured;
}
