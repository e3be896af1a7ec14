/* Checking the embedded engine's data, and settling a loss. */
#include "api/api.h"
#include "events/guard/guard.h"

#define COMPLETE_BYTES_MAX (4u << 20)

static int put_report(struct call *call, int r, const struct guard_report *report)
{
    jw_uint(call->out, "parts", report->parts);
    jw_uint(call->out, "lost_parts", report->lost_parts);
    return r;
}

static int check(struct call *call, struct err *e)
{
    struct guard_report report = {0};

    return put_report(call, guard_check(&report, e), &report);
}

static int settle(struct call *call, const char *complete, struct err *e)
{
    struct guard_report report = {0};
    struct store_reader *reader;
    int r = call_reader(call, &reader, e);

    r = r != 0 ? r : guard_settle(store_reader_db(reader), complete, &report, e);
    return put_report(call, r, &report);
}

static int recover(struct call *call, struct err *e)
{
    struct slice complete = call_input(call, "complete")->text;

    return settle(call, complete.len != 0 ? complete.ptr : "", e);
}

static int accept_loss(struct call *call, struct err *e)
{
    return settle(call, NULL, e);
}

static const struct field output[] = {
    FIELD(INT, "parts", "Parts of events_v2 that hold rows"),
    FIELD(INT, "lost_parts", "Parts of events_v2 that are missing or damaged"),
    {0}};

const struct operation engine_operations[] = {
    // clang-format off
    {.id = "check-engine", .summary = "Read all of the embedded engine's data and report damage",
     .method = HTTP_POST, .path = "/api/v1/engine/check", .status = 200,
     .access = ACCESS_INSTANCE, .scopes = SCOPE_INSTANCE_ADMIN, .effect = EFFECT_WRITE,
     .flags = OPERATION_SLOW_WORK | OPERATION_IDEMPOTENT, .command = "engine check",
     .output = output, .work = check},
    {.id = "recover-engine-events",
     .summary = "Insert the rows that `tallyman engine recover` has read from a backup",
     .method = HTTP_POST, .path = "/api/v1/engine/recover", .status = 200,
     .access = ACCESS_INSTANCE, .scopes = SCOPE_INSTANCE_ADMIN, .effect = EFFECT_WRITE,
     .flags = OPERATION_SLOW_WORK | OPERATION_NO_MCP, .body_bytes_max = COMPLETE_BYTES_MAX,
     .input = FIELDS(FIELD(TEXT, "complete", "The lost parts that the backup holds in full",
                           .max = COMPLETE_BYTES_MAX)),
     .output = output, .work = recover},
    {.id = "accept-engine-loss", .summary = "Give up the events that the embedded engine has lost",
     .method = HTTP_POST, .path = "/api/v1/engine/accept-loss", .status = 200,
     .access = ACCESS_INSTANCE, .scopes = SCOPE_INSTANCE_ADMIN, .effect = EFFECT_DESTRUCTIVE,
     .flags = OPERATION_SLOW_WORK | OPERATION_NO_MCP, .command = "engine accept-loss",
     .output = output, .work = accept_loss},
    // clang-format on
    {0}};
