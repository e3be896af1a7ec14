/* Checking the delivered events, settling a loss, and recovering a project's events. */
#include "api/api.h"
#include "base/log.h"
#include "base/timefmt.h"
#include "events/clickhouse/reconcile_request.h"
#include "events/parts/guard.h"
#include "events/recovery/project_recovery.h"
#include "store/queue/delivered.h"
#include "store/restore/review.h"
#include "worker/job.h"

#define COMPLETE_BYTES_MAX (4u << 20)

static int put_loss(void *out, struct sqlite3_stmt *row, struct err *e)
{
    (void)e;
    jw_object(out, NULL);
    jw_text(out, "project", db_column(row, LOSS_PROJECT));
    jw_uint(out, "events", (uint64_t)sqlite3_column_int64(row, LOSS_EVENTS));
    jw_uint(out, "corrections", (uint64_t)sqlite3_column_int64(row, LOSS_CORRECTIONS));
    if (sqlite3_column_int64(row, LOSS_EVENTS) != 0) {
        jw_time(out, "from", sqlite3_column_int64(row, LOSS_FIRST) * DELIVERED_DAY_MS);
        jw_time(out, "until", (sqlite3_column_int64(row, LOSS_LAST) + 1) * DELIVERED_DAY_MS);
    }
    jw_end_object(out);
    return 0;
}

static int put_report(struct call *call, struct err *e)
{
    const struct guard_report *report = call->state;
    struct sqlite3 *db = store_db(call->m->store);
    char loss[LOSS_DETAIL_BYTES];
    int r = delivered_find_loss(db, "", loss, e);

    jw_uint(call->out, "parts", report->parts);
    jw_uint(call->out, "lost_parts", report->lost_parts);
    if (r == 0 && loss[0] != '\0') {
        jw_array(call->out, "losses");
        r = sql_each(db, DELIVERED_LOSSES, SQL_ARGS(SQL_TEXT(SLICE(""))), put_loss, call->out, e);
        jw_end_array(call->out);
    }
    return r;
}

static bool is_external(const struct call *call)
{
    return call->m->clickhouse != NULL && !call->m->clickhouse->embedded;
}

/* An engine with lost parts may not start, so their report does not depend on it. */
static int count_events(struct call *call, enum reconcile_scope scope, struct err *e)
{
    const struct guard_report *report = call->state;

    return report->lost_parts != 0 ? 0 : reconcile_now(scope, &call->m->cancel, e);
}

static int check(struct call *call, struct err *e)
{
    int r = is_external(call) ? 0 : guard_check(call->state, e);

    return r != 0 ? r : count_events(call, RECONCILE_ALL, e);
}

static int settle(struct call *call, const char *complete, struct err *e)
{
    struct store_reader *reader;
    int r = call_reader(call, &reader, e);

    if (r == 0 && (complete != NULL || !is_external(call))) {
        r = guard_settle(store_reader_db(reader), complete, call->state, e);
    }
    return r != 0 ? r : count_events(call, RECONCILE_CHANGES, e);
}

static int recover(struct call *call, struct err *e)
{
    struct slice complete = call_input(call, "complete")->text;

    return settle(call, complete.len != 0 ? complete.ptr : "", e);
}

struct acceptance_report {
    struct guard_report report; /* first, for the functions above */
    struct slice given_up;      /* a JSON array */
};

static int accept_loss(struct call *call, struct err *e)
{
    return settle(call, NULL, e);
}

static int give_up(void *out, struct sqlite3_stmt *row, struct err *e)
{
    log_line(LOG_WARN, "engine", "accepting the loss in project %s: %s",
             sqlite3_column_text(row, LOSS_PROJECT), sqlite3_column_text(row, LOSS_DETAIL));
    return put_loss(out, row, e);
}

static int record_acceptance(struct call *call, struct err *e)
{
    struct acceptance_report *a = call->state;
    struct buf list = {0};

    buf_put_char(&list, '[');
    int r = sql_each(store_db(call->m->store), DELIVERED_LOSSES, SQL_ARGS(SQL_TEXT(SLICE(""))),
                     give_up, &list, e);
    jw_end_array(&list);
    a->given_up = slice_of(arena_copy(call->arena, buf_slice(&list)), list.len);
    if (r == 0 && (list.failed || a->given_up.ptr == NULL)) {
        r = err_set(e, ERR_NO_MEMORY, "out of memory");
    }
    buf_free(&list);
    return r != 0 ? r : delivered_accept_losses(call->m->store, e);
}

static int report_acceptance(struct call *call, struct err *e)
{
    const struct acceptance_report *a = call->state;
    int r = put_report(call, e);

    if (!slice_eq(a->given_up, SLICE("[]"))) {
        jw_raw(call->out, "given_up", a->given_up);
    }
    return r;
}

static int recover_project(struct call *call, struct err *e)
{
    struct project_recovery *request = call->state;
    const struct input *until = call_input(call, "until_ms");
    struct store_reader *reader;
    int r = call_reader(call, &reader, e);

    *request = (struct project_recovery){
        .step = (enum recovery_step)call_input(call, "step")->number,
        .project = call_input(call, "project")->text,
        .into = call_input(call, "into")->text,
        .from_ms = call_input(call, "from_ms")->number,
        .until_ms = until->given ? until->number : (int64_t)TIMEFMT_MS_END};
    if (r == 0 && request->project.len == 0) {
        r = err_set(e, ERR_INVALID_REQUEST, "project must not be empty");
    }
    return r != 0 ? r
                  : project_recovery_run(request, call->m->clickhouse, store_reader_db(reader),
                                         &call->m->cancel, e);
}

static int record_recovery(struct call *call, struct err *e)
{
    const struct project_recovery *request = call->state;
    struct sqlite3 *db = store_db(call->m->store);

    /* Before they are inserted, so that they are not taken for rows that a restore brought back. */
    if (request->step == RECOVERY_COUNT && request->missing != 0) {
        return sql_run(db, "UPDATE project_deletions SET purged_below = -1 WHERE name = ?1",
                       SQL_ARGS(SQL_TEXT(request->into)), e);
    }
    if (request->step != RECOVERY_INSERT) {
        return 0;
    }
    int r = control_check_project(call->m->store, request->into_id, e);
    if (r == 0 && request->into.len != 0) {
        r = review_note_recovered(db, request->into_id, e);
        /* An unfinished `person build` may be past the recovered events. */
        r = r != 0 ? r
                   : sql_run(db, "DELETE FROM person_builds WHERE project = ?1",
                             SQL_ARGS(SQL_INT(request->into_id)), e);
    }
    return r != 0 ? r
                  : sql_run(db,
                            "UPDATE project_limits SET measure_request = measure_request + 1"
                            " WHERE stored_bytes_max > 0 AND project = ?1",
                            SQL_ARGS(SQL_INT(request->into_id)), e);
}

static int report_recovery(struct call *call, struct err *e)
{
    const struct project_recovery *request = call->state;

    (void)e;
    job_wake(JOB_RETENTION); /* it measures the stored size */
    reconcile_soon(RECONCILE_CHANGES);
    jw_bool(call->out, "embedded", call->m->clickhouse->embedded);
    jw_uint(call->out, "missing", request->missing);
    jw_uint(call->out, "present", request->present);
    jw_uint(call->out, "suppressed", request->suppressed);
    return 0;
}

static const char *const steps[] = {"check", "count", "insert", "queued", NULL};

static const struct field output[] = {
    FIELD(INT, "parts", "Parts of events_v2 that hold rows; 0 with an external ClickHouse"),
    FIELD(INT, "lost_parts", "Parts of events_v2 that are missing or damaged"),
    FIELD(OBJECTS, "losses",
          "For each project, the missing events and corrections, and the period of receipt",
          .optional = true),
    FIELD(OBJECTS, "given_up", "The same for the losses that this request has accepted",
          .optional = true),
    {0}};

const struct operation engine_operations[] = {
    // clang-format off
    {.id = "check-engine", .summary = "Check whether delivered events are missing or damaged",
     .method = HTTP_POST, .path = "/api/v1/engine/check", .status = 200,
     .access = ACCESS_INSTANCE, .scopes = SCOPE_INSTANCE_ADMIN, .effect = EFFECT_WRITE,
     .flags = OPERATION_SLOW_WORK | OPERATION_IDEMPOTENT, .command = "engine check",
     .state_size = sizeof(struct guard_report), .output = output, .work = check,
     .reply = put_report},
    {.id = "recover-engine-events",
     .summary = "Insert the rows that `tallyman engine recover` has read from a backup",
     .method = HTTP_POST, .path = "/api/v1/engine/recover", .status = 200,
     .access = ACCESS_INSTANCE, .scopes = SCOPE_INSTANCE_ADMIN, .effect = EFFECT_WRITE,
     .flags = OPERATION_SLOW_WORK | OPERATION_NO_MCP, .body_bytes_max = COMPLETE_BYTES_MAX,
     .input = FIELDS(FIELD(TEXT, "complete", "The lost parts that the backup holds in full",
                           .max = COMPLETE_BYTES_MAX)),
     .state_size = sizeof(struct guard_report), .output = output, .work = recover,
     .reply = put_report},
    {.id = "recover-project-events",
     .summary = "Count or insert a project's events that `tallyman engine recover` has staged",
     .method = HTTP_POST, .path = "/api/v1/engine/recover-project", .status = 200,
     .access = ACCESS_INSTANCE, .scopes = SCOPE_INSTANCE_ADMIN, .effect = EFFECT_WRITE,
     .flags = OPERATION_SLOW_WORK | OPERATION_NO_MCP,
     .input = FIELDS(
         FIELD(TEXT, "step", "`check` needs no staged events; `queued` counts the backup's queue",
               .choices = steps),
         FIELD(TEXT, "project", "The project's id in the backup", .max = PROJECT_NAME_MAX),
         FIELD(TEXT, "into", "The project that gets the events", .optional = true,
               .max = PROJECT_NAME_MAX),
         FIELD(INT, "from_ms", "The earliest receipt time", .optional = true),
         FIELD(INT, "until_ms", "The first receipt time to leave out", .optional = true)),
     .output = FIELDS(
         FIELD(BOOL, "embedded", "Whether the events are staged in the server's own engine"),
         FIELD(INT, "missing", "Events that the project lacked"),
         FIELD(INT, "present", "Events that it had"),
         FIELD(INT, "suppressed", "Events that were erased, deleted or corrected since")),
     .state_size = sizeof(struct project_recovery), .work = recover_project,
     .write = record_recovery, .reply = report_recovery},
    {.id = "accept-engine-loss", .summary = "Give up the events that ClickHouse has lost",
     .method = HTTP_POST, .path = "/api/v1/engine/accept-loss", .status = 200,
     .access = ACCESS_INSTANCE, .scopes = SCOPE_INSTANCE_ADMIN, .effect = EFFECT_DESTRUCTIVE,
     .flags = OPERATION_SLOW_WORK | OPERATION_NO_MCP, .command = "engine accept-loss",
     .state_size = sizeof(struct acceptance_report), .output = output, .work = accept_loss,
     .write = record_acceptance, .reply = report_acceptance},
    // clang-format on
    {0}};
