/* Showing and setting a project's limits on its event rate and stored size. */
#include "api/api.h"
#include "base/log.h"
#include "base/units.h"
#include "store/projects/project_limits.h"
#include "worker/job.h"

static int show_limits(struct call *call, struct err *e)
{
    struct project_limits l;
    int r = project_limits_read(store_db(call->m->store), call->project, &l, e);

    jw_uint(call->out, "events_per_minute", (uint64_t)l.events_per_minute);
    jw_uint(call->out, "stored_bytes_max", (uint64_t)l.stored_bytes_max);
    if (l.stored_bytes_max != 0) {
        jw_uint(call->out, "stored_bytes", (uint64_t)l.stored_bytes);
        jw_bool(call->out, "measuring", l.measure_request != 0);
    }
    return r;
}

static int set_limits(struct call *call, struct err *e)
{
    const struct input *rate = call_input(call, "events_per_minute");
    const struct input *size = call_input(call, "stored_size");
    uint64_t bytes = 0;

    if (!rate->given && !size->given) {
        return err_set(e, ERR_INVALID_REQUEST, "give events_per_minute, stored_size or both");
    }
    if (size->given && (!units_parse_size(size->text, &bytes) || bytes > UINT64_C(1) << 53)) {
        return err_set(e, ERR_INVALID_REQUEST,
                       "stored_size must be a size such as 50GB, up to 8192TiB, or 0 for no limit");
    }
    return project_limits_set(call->m->store, call->project, rate->given ? rate->number : -1,
                              size->given ? (int64_t)bytes : -1, e);
}

static int report_change(struct call *call, struct err *e)
{
    log_line(LOG_INFO, "manage", "%s changed the limits of project %s", call->caller->name,
             call_input(call, "id")->text.ptr);
    job_wake(JOB_RETENTION);
    return show_limits(call, e);
}

#define RATE_HELP "New events accepted per minute; 0 is no limit"

static const struct field output[] = {
    FIELD(INT, "events_per_minute", RATE_HELP),
    FIELD(INT, "stored_bytes_max", "The limit on stored_bytes; 0 is no limit"),
    FIELD(INT, "stored_bytes", "Size of the events before compression, if it is limited",
          .optional = true),
    FIELD(BOOL, "measuring", "stored_bytes awaits a measurement in ClickHouse", .optional = true),
    {0}};

static const struct field input[] = {
    FIELD(INT, "events_per_minute", RATE_HELP, .optional = true, .max = EVENTS_PER_MINUTE_MAX),
    FIELD(TEXT, "stored_size", "Size of all events before compression, such as 50GB; 0 is no limit",
          .optional = true),
    {0}};

const struct operation limits_operations[] = {
    // clang-format off
    {.id = "get-project-limits", .summary = "Show a project's rate and size limits",
     .method = HTTP_GET, .path = PROJECT_PATH "/limits", .status = 200, .command = "limit show",
     .access = ACCESS_PROJECT, .scopes = SCOPE_PROJECT_MANAGE, .effect = EFFECT_READ,
     .output = output, .reply = show_limits},
    {.id = "set-project-limits", .summary = "Limit a project's event rate or stored size",
     .method = HTTP_PATCH, .path = PROJECT_PATH "/limits", .status = 200, .command = "limit set",
     .access = ACCESS_PROJECT, .scopes = SCOPE_INSTANCE_ADMIN, .effect = EFFECT_WRITE,
     .flags = OPERATION_IDEMPOTENT, .input = input, .output = output,
     .write = set_limits, .reply = report_change},
    // clang-format on
    {0}};
