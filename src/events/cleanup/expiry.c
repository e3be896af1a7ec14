/* Expired rows are removed with ALTER TABLE ... DELETE, which leaves every part's block range
 * covered, so the engine guard sees no loss. As in project_rows.c, the statement runs in the
 * background and only a count of zero proves that it is done. One statement covers all projects,
 * because each one makes a new version of every part.
 *
 * The query table goes first: an erasure rebuilds it if it has events that events_v2 lacks.
 * Tombstones stay, since they hold no event data and must still hide a copy that arrives later. */
#include "events/cleanup/expiry.h"

#include <stdio.h>
#include <sys/param.h>

#include "base/hash.h"
#include "base/log.h"
#include "base/problem.h"
#include "events/cleanup/stored_size.h"
#include "events/clickhouse/statement.h"
#include "events/guard/guard.h"
#include "events/query_table/query_table.h"
#include "events/schema/events_schema.h"
#include "os/os.h"
#include "store/disk_reserve.h"
#include "store/paused.h"
#include "store/projects/control.h"
#include "store/projects/event_retention.h"
#include "store/takeover.h"

#define HOUR_MS            UINT64_C(3600000)
#define WAIT_MS            1000u
#define POLL_MS_MIN        100u
#define POLL_MS_MAX        30000u
#define CODE_UNKNOWN_TABLE 60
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

struct pass {
    struct expiry *expiry;
    struct worker *worker;
    struct sqlite3 *db;
    struct buf condition;
    bool any_active, report_held;
    uint32_t held_crc;
    bool unreachable;
};

/* ---- ClickHouse ---- */

/* Returns the result's column n, or an error. A query table that does not exist has no rows. */
static int64_t run(struct pass *p, const char *verb, const char *table, const char *clause,
                   const char *settings, struct err *e)
{
    struct buf sql = {0}, row = {0};
    struct sink_result result = {0};
    const struct statement statement = {
        .sql = &sql, .output = &row, .cancel = worker_cancel(p->worker)};
    int64_t n = 0;

    buf_printf(&sql, "%s " EVENTS_DATABASE ".%s %s is_deleted = 0 AND ", verb, table, clause);
    buf_put_slice(&sql, buf_slice(&p->condition));
    buf_printf(&sql, " SETTINGS %s", settings);
    if (statement_run(p->expiry->target, &statement, &result)) {
        n = statement_number(buf_slice(&row), "n");
    } else if (result.code != CODE_UNKNOWN_TABLE || strcmp(table, QUERY_TABLE) != 0) {
        p->unreachable = result.code == 0;
        n = err_set(e, ERR_ENGINE_UNAVAILABLE, "%s", result.text);
    }
    buf_free(&sql);
    buf_free(&row);
    return n;
}

static uint64_t waited_ms(const struct expiry *x)
{
    return (os_clock_mono_ns() - x->started_ns) / NS_PER_MS;
}

/* Returns 0 once the table has no expired row, 1 to be called again, or an error. */
static int delete_from(struct pass *p, const char *table, struct err *e)
{
    struct expiry *x = p->expiry;
    uint32_t crc = crc32c(0, p->condition.ptr, p->condition.len);
    bool running = x->table != NULL && strcmp(x->table, table) == 0 && x->condition_crc == crc;
    int64_t rows = run(p, "SELECT count() AS n FROM", table, "WHERE", "final = 0", e);

    if (rows <= 0) {
        x->table = rows == 0 && running ? NULL : x->table;
        return (int)rows;
    }
    if (running && waited_ms(x) < HOUR_MS) {
        return 1;
    }
    if (running) {
        problem_raise(&stalled, "", "ClickHouse has not deleted from %s within an hour", table);
    }
    if (x->target->embedded) {
        disk_reserve_release();
    }
    if (run(p, "ALTER TABLE", table, "DELETE WHERE", "mutations_sync = 0", e) < 0) {
        return e->code;
    }
    log_line(LOG_INFO, "retention", "deleting %lld expired rows from %s", (long long)rows, table);
    x->table = table;
    x->condition_crc = crc;
    x->started_ns = os_clock_mono_ns();
    return 1;
}

static int finish_job(void *ctx, struct store *s, struct err *e)
{
    return event_retention_finish(s, buf_slice(&((struct pass *)ctx)->condition), e);
}

static int delete_expired(struct pass *p, struct err *e)
{
    int r = guard_is_recovering() ? 1 : delete_from(p, QUERY_TABLE, e);

    r = r != 0 ? r : delete_from(p, EVENTS_TABLE, e);
    /* A backfill may have read rows before they were deleted. */
    if (r == 0 &&
        !query_table_wait_for_copy(p->expiry->target->query_table, worker_cancel(p->worker))) {
        return 1;
    }
    r = r != 0 ? r : delete_from(p, QUERY_TABLE, e);
    return r != 0 ? r : worker_commit(p->worker, finish_job, p, e);
}

/* ---- the schedule ---- */

static void survey_project(void *ctx, const struct event_retention *retention)
{
    struct pass *p = ctx;
    char name[PROJECT_NAME_MAX + 1];

    if (retention->hold == RETENTION_NOT_HELD) {
        p->any_active = true;
        return;
    }
    (void)snprintf(name, sizeof name, "%.*s", (int)retention->name.len, retention->name.ptr);
    p->held_crc = crc32c(p->held_crc, name, strlen(name) + 1);
    if (p->report_held) {
        problem_raise(&held, name, "its retention of %lld days deletes nothing, because %s",
                      (long long)retention->days,
                      retention->hold == RETENTION_HELD_RESTORED
                          ? "it was restored from a backup"
                          : "the clock is over 30 days past the last deletion");
    }
}

static int survey(struct pass *p, struct err *e)
{
    int r = event_retention_each(p->db, 0, survey_project, p, e);

    if (r != 0 || p->held_crc == p->expiry->held_crc) {
        return r;
    }
    problem_clear(&held, NULL);
    p->held_crc = 0;
    p->report_held = true;
    r = event_retention_each(p->db, 0, survey_project, p, e);
    p->expiry->held_crc = p->held_crc;
    return r;
}

static int begin_job(void *ctx, struct store *s, struct err *e)
{
    return event_retention_begin(s, ((struct expiry *)ctx)->tiered ? TIERED_STEP_DAYS : 1, e);
}

/* The check is hourly, because a late delivery or a recovery can bring expired events back. */
static int expire(struct pass *p, struct err *e)
{
    struct expiry *x = p->expiry;
    int r = 0;

    if (p->any_active && os_clock_mono_ns() >= x->due_ns) {
        r = worker_commit(p->worker, begin_job, x, e);
        x->due_ns = r != 0 ? 0 : os_clock_mono_ns() + HOUR_MS * NS_PER_MS;
    }
    r = r != 0 ? r : event_retention_put_deleting(p->db, &p->condition, e);
    r = r != 0 || p->condition.len == 0 ? r : delete_expired(p, e);
    buf_free(&p->condition);
    if (r == 0) {
        problem_clear(&stalled, NULL);
    } else if (r < 0 && !p->unreachable && r != ERR_NOT_READY) { /* delivery reports an outage */
        problem_raise(&stalled, "", "%s", e->text);
    }
    return r;
}

uint64_t expiry_step(struct worker *worker, void *ctx)
{
    struct expiry *x = ctx;
    struct pass p = {.expiry = x, .worker = worker, .db = store_reader_db(worker_reader(worker))};
    struct paused paused;
    struct err e = {0}, size_error = {0};
    int r = survey(&p, &e);

    paused_read(x->target->data, &paused);
    if (r == 0 && paused.on) {
        return HOUR_MS; /* resuming wakes the worker */
    }
    /* A deposed node's late insert can hold expired events. */
    uint64_t unsettled_ms = takeover_unsettled_ms();
    r = r != 0 || unsettled_ms > 0 ? r : expire(&p, &e);
    int measured = stored_size_measure_next(x->target, worker, &size_error);
    if (r < 0 && p.unreachable && x->target->embedded) { /* the engine is starting */
        return WAIT_MS;
    }
    if (r < 0 || measured < 0) {
        return worker_failed(worker, r < 0 ? e.text : size_error.text);
    }
    worker_succeeded(worker);
    if (measured > 0) {
        return 0;
    }
    if (unsettled_ms > 0) {
        return unsettled_ms;
    }
    return r == 0 ? HOUR_MS : MIN(POLL_MS_MIN + waited_ms(x) / 4, POLL_MS_MAX);
}
