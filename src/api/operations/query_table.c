/* Showing, rebuilding and verifying the property columns and sessions of events_v2. */
#include "events/table/query_table.h"

#include "api/api.h"
#include "worker/job.h"

static struct query_table *table_of(const struct call *call)
{
    return call->m->clickhouse != NULL ? call->m->clickhouse->query_table : NULL;
}

static int show(struct call *call, struct err *e)
{
    struct job_status job = job_status(JOB_QUERY_TABLE);

    (void)e;
    jw_cstr(call->out, "state", query_table_state(table_of(call)));
    if (job.error[0] != '\0') {
        jw_cstr(call->out, "error", job.error);
    }
    return 0;
}

static int clear(struct call *call, struct err *e)
{
    return query_table_rebuild(table_of(call), e);
}

static int start_building(struct call *call, struct err *e)
{
    job_wake(JOB_QUERY_TABLE);
    return show(call, e);
}

static int verify(struct call *call, struct err *e)
{
    uint64_t events = 0;
    struct store_reader *reader;
    int r = call_reader(call, &reader, e);

    r = r != 0 ? r : query_table_verify(table_of(call), store_reader_db(reader), &events, e);
    jw_uint(call->out, "verified_events", events);
    return r;
}

static const struct field state_output[] = {
    FIELD(TEXT, "state", "off, starting, building or ready"),
    FIELD(TEXT, "error", "Why the last step of maintenance failed", .optional = true),
    {0}};

const struct operation query_table_operations[] = {
    // clang-format off
    {.id = "get-query-table", .summary = "Show whether events_v2 is sorted by time",
     .method = HTTP_GET, .path = "/api/v1/query-table", .status = 200,
     .access = ACCESS_INSTANCE, .scopes = SCOPE_INSTANCE_ADMIN, .effect = EFFECT_READ,
     .command = "query-table show", .output = state_output, .reply = show},
    {.id = "rebuild-query-table",
     .summary = "Rebuild the property columns and sessions in the background",
     .method = HTTP_POST, .path = "/api/v1/query-table/rebuild", .status = 202,
     .access = ACCESS_INSTANCE, .scopes = SCOPE_INSTANCE_ADMIN, .effect = EFFECT_WRITE,
     .flags = OPERATION_SLOW_WORK | OPERATION_IDEMPOTENT, .command = "query-table rebuild",
     .output = state_output, .work = clear, .reply = start_building},
    {.id = "verify-query-table",
     .summary = "Compare the property columns and sessions with the events",
     .method = HTTP_POST, .path = "/api/v1/query-table/verify", .status = 200,
     .access = ACCESS_INSTANCE, .scopes = SCOPE_INSTANCE_ADMIN, .effect = EFFECT_WRITE,
     .flags = OPERATION_SLOW_WORK, .command = "query-table verify", .work = verify,
     .output = FIELDS(FIELD(INT, "verified_events", "Events that were compared"))},
    // clang-format on
    {0}};
