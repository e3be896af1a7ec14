/* A project's status: its problems, events, files and pipelines. The last two are left out for a
 * key that may not read them. */
#include <stdio.h>

#include "api/checks/checks.h"
#include "api/operations/status.h"
#include "base/ensure.h"
#include "events/parts/guard.h"
#include "events/parts/inventory.h"
#include "files/ingest/refused.h"
#include "files/package/backlog.h"
#include "store/pipelines/pipelines.h"
#include "store/queue/quarantine.h"
#include "store/sql.h"

static void put_files(struct call *call, const char *project)
{
    const struct refused_uploads refused = refused_uploads_of(call->project);
    struct backlog files;

    if (backlog_read(call->m->data, project, &files, &(struct err){0}) != 0) {
        return;
    }
    jw_object(call->out, "files");
    jw_uint(call->out, "waiting", files.waiting);
    jw_uint(call->out, "waiting_bytes", files.waiting_bytes);
    jw_uint(call->out, "retrying", files.retrying);
    jw_uint(call->out, "late", files.late);
    jw_uint(call->out, "parked", files.parked);
    jw_time(call->out, "oldest_accepted_at", files.oldest_accepted_at * 1000);
    jw_uint(call->out, "refused", refused.count);
    jw_time(call->out, "last_refused_at", (int64_t)refused.latest_ms);
    jw_cstr(call->out, "last_refusal", refused.count > 0 ? refused.reason : nullptr);
    jw_end_object(call->out);
}

static int put_pipelines(struct call *call, struct sqlite3 *db, struct err *e)
{
    static const char *const names[] = {"total", "failing", "halted", "paused", "dead_letters"};
    int64_t values[sizeof names / sizeof *names] = {0};
    int r = sql_numbers(db,
                        "SELECT count(*), sum(paused = '' AND error <> ''),"
                        " sum(paused NOT IN ('', '" PAUSED_BY_REQUEST "')),"
                        " sum(paused = '" PAUSED_BY_REQUEST "'),"
                        " sum((SELECT count(*) FROM dead_letters WHERE pipeline = p.id))"
                        " FROM pipelines p WHERE project = ?1",
                        SQL_ARGS(SQL_INT(call->project)), values, e);

    jw_object(call->out, "pipelines");
    for (size_t i = 0; i < sizeof names / sizeof *names; i++) {
        jw_uint(call->out, names[i], (uint64_t)values[i]);
    }
    jw_end_object(call->out);
    return r;
}

static int put_losses(struct call *call, struct sqlite3 *db, struct err *e)
{
    static const struct problem_kind lost = {
        "engine_events_lost", "Delivered events are missing or damaged", LOSS_REMEDY, true};
    struct problem p = {.kind = &lost, .detail = "some of them may be this project's"};
    int64_t damaged = 0;
    int r = sql_numbers(
        db, "SELECT count(*) FROM delivery_quarantine WHERE code = 40 AND +project = ?1",
        SQL_ARGS(SQL_INT(call->project)), &damaged, e);

    static_assert(QUARANTINE_DAMAGED == 40, "the index quarantine_damaged has this condition");
    (void)snprintf(p.subject, sizeof p.subject, "%s", call_input(call, "id")->text.ptr);
    /* Projects share parts, so any of them may be affected. A counted loss is listed later. */
    if (guard_has_lost_events() && !((const struct manage_delivery *)call->state)->lost) {
        manage_put_problem(&call->scratch, &p);
    }
    if (damaged != 0) {
        p.kind = &quarantine_damaged;
        (void)snprintf(p.detail, sizeof p.detail, "%lld of this project's", (long long)damaged);
        manage_put_problem(&call->scratch, &p);
    }
    return r;
}

static int put_problems(struct call *call, struct sqlite3 *db, struct err *e)
{
    static const struct problem_kind waiting = {
        .code = "events_waiting",
        .title = "Events are waiting",
        .remedy = "They are stored, and are delivered once the cause is fixed."};
    const struct manage_delivery *d = call->state;
    const char *name = call_input(call, "id")->text.ptr;
    struct buf *out = &call->scratch;

    jw_array(out, "problems");
    int r = put_losses(call, db, e);
    if ((d->status.pending != 0 || d->mutations.pending != 0) && d->error[0] != '\0') {
        struct problem p = {.kind = &waiting};

        static_assert(sizeof d->error <= sizeof p.detail, "it fits");
        (void)snprintf(p.subject, sizeof p.subject, "%s", name);
        memcpy(p.detail, d->error, sizeof d->error);
        manage_put_problem(out, &p);
    }
    r = r != 0 ? r
               : checks_project(call->m->data, db, name, call->caller->scopes, manage_put_problem,
                                out, e);
    jw_end_array(out);
    return r == 0 && out->failed ? err_set(e, ERR_NO_MEMORY, "out of memory") : r;
}

int manage_read_project_state(struct call *call, struct err *e)
{
    struct manage_delivery *d = call->state;
    struct store_reader *reader;
    int r = call_reader(call, &reader, e);

    r = r != 0 ? r : manage_delivery_read_with(reader, d, e);
    return r != 0 ? r : put_problems(call, store_reader_db(reader), e);
}

static int read_status(struct call *call, struct err *e)
{
    const char *name = call_input(call, "id")->text.ptr;
    struct store_reader *reader;
    int r = manage_read_project_state(call, e);

    r = r != 0 ? r : call_reader(call, &reader, e);
    if (r != 0) {
        return r;
    }
    jw_cstr(call->out, "project", name);
    json_put_name(call->out, "delivery");
    manage_put_delivery(call->out, call->state);
    if (caller_has(call->caller, SCOPES_FILE_STATUS)) {
        put_files(call, name);
    }
    if (caller_has(call->caller, SCOPES_PIPELINE_STATUS)) {
        r = put_pipelines(call, store_reader_db(reader), e);
    }
    jw_raw(call->out, NULL, buf_slice(&call->scratch));
    return r;
}

static const struct field output[] = {
    FIELD(TEXT, "project", "The project's id"),
    DELIVERY_FIELD,
    FIELD(OBJECT, "files",
          "Undelivered files and refused uploads; needs deliveries:read or artifacts:read",
          .optional = true),
    FIELD(OBJECT, "pipelines", "Webhooks and exports by state; needs project:manage",
          .optional = true),
    PROJECT_PROBLEMS_FIELD,
    {0}};

const struct operation project_status_operations[] = {
    // clang-format off
    {.id = "get-project-status", .summary = "Show a project's problems and delivery progress",
     .method = HTTP_GET, .path = PROJECT_PATH "/status", .status = 200, .effect = EFFECT_READ,
     .access = ACCESS_PROJECT, .scopes = SCOPE_EVENTS_READ | SCOPE_QUERY_READ, .output = output,
     .state_size = sizeof(struct manage_delivery), .prepare = manage_delivery_prepare,
     .work = read_status, .command = "status --project"},
    // clang-format on
    {0}};
