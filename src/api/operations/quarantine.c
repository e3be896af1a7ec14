/* Lists and retries the events that ClickHouse rejected. Responses carry no event content. */
#include "api/api.h"

#include "store/queue/quarantine.h"

#define QUARANTINE_PATH PROJECT_PATH "/quarantined-events"

static bool add_entry(void *ctx, const struct quarantine_entry *entry)
{
    struct call *call = ctx;
    char uuid[UUID_TEXT_LEN];

    if (!call_page_add(call, entry->event_id)) {
        return false;
    }
    uuid_text(uuid, &entry->uuid);
    jw_object(call->out, NULL);
    jw_id(call->out, "event_id", entry->event_id);
    jw_text(call->out, "uuid", slice_of(uuid, sizeof uuid));
    jw_time(call->out, "received_at", entry->received_ms);
    jw_time(call->out, "quarantined_at", entry->quarantined_ms);
    jw_uint(call->out, "error_code", (uint64_t)entry->code);
    jw_end_object(call->out);
    return true;
}

static int list_events(struct call *call, struct err *e)
{
    struct store_reader *reader;
    int r = call_reader(call, &reader, e);

    if (r != 0) {
        return r;
    }
    jw_array(call->out, "events");
    r = quarantine_list(reader, call->project, call_input(call, "after_event_id")->number,
                        add_entry, call, e);
    call_page_end(call);
    return r;
}

static int retry_one(struct call *call, struct err *e)
{
    int64_t event_id = call_input(call, "event_id")->number;
    bool requeued = false;
    int r = quarantine_retry(call->m->store, call->project, event_id, &requeued, e);

    jw_id(call->out, "event_id", event_id);
    jw_bool(call->out, "requeued", requeued);
    return r;
}

static int retry_all(struct call *call, struct err *e)
{
    struct quarantine_sweep *sweep = call->state;
    int r = quarantine_retry_all(call->m->store, call->project,
                                 (int)call_input(call, "error_code")->number, sweep, e);

    if (r == 0) {
        jw_uint(call->out, "requeued", sweep->requeued);
    }
    return r;
}

static int wake_sink(struct call *call, struct err *e)
{
    (void)e;
    if (call->m->sink != NULL) {
        sink_retry_now(call->m->sink);
        sink_wake(call->m->sink);
    }
    return 0;
}

static const struct field entry[] = {
    FIELD(ID, "event_id", "The event's id"),
    FIELD(TEXT, "uuid", "The event's UUID"),
    FIELD(TIME, "received_at", "When it was accepted"),
    FIELD(TIME, "quarantined_at", "When it was quarantined"),
    FIELD(INT, "error_code", "ClickHouse's error code; 40 if the event is damaged"),
    {0}};

const struct operation quarantine_operations[] = {
    // clang-format off
    {.id = "list-quarantined-events", .summary = "List the events that ClickHouse rejected",
     .method = HTTP_GET, .path = QUARANTINE_PATH, .status = 200, .command = "quarantine list",
     .access = ACCESS_PROJECT, .scopes = SCOPE_EVENTS_READ, .effect = EFFECT_READ,
     .input = FIELDS(LIMIT_FIELD,
                     QUERY_FIELD(ID, "after_event_id", "Start after this event", .fallback = "0")),
     .output = FIELDS(FIELD(OBJECTS, "events", "Oldest first", .members = entry),
                      FIELD(ID, "next_after_event_id", "Null on the last page", .nullable = true)),
     .cursor = "after_event_id", .work = list_events},
    {.id = "retry-quarantined-event", .summary = "Queue a quarantined event for delivery again",
     .method = HTTP_POST, .path = QUARANTINE_PATH "/{event_id}/retry", .status = 202,
     .command = "quarantine retry", .flags = OPERATION_IDEMPOTENT,
     .access = ACCESS_PROJECT, .scopes = SCOPE_EVENTS_EDIT, .effect = EFFECT_WRITE,
     .input = FIELDS(PATH_FIELD(ID, "event_id", "The event's id, as listed")),
     .output = FIELDS(FIELD(ID, "event_id", "The event's id"),
                      FIELD(BOOL, "requeued", "False if it was already waiting for delivery")),
     .write = retry_one, .reply = wake_sink},
    {.id = "retry-quarantined-events", .summary = "Queue all quarantined events for delivery again",
     .method = HTTP_POST, .path = QUARANTINE_PATH "/retry", .status = 202,
     .command = "quarantine retry --all", .flags = OPERATION_IDEMPOTENT | OPERATION_BACKGROUND,
     .access = ACCESS_PROJECT, .scopes = SCOPE_EVENTS_EDIT, .effect = EFFECT_WRITE,
     .input = FIELDS(FIELD(INT, "error_code", "Only events with this ClickHouse error code",
                           .optional = true, .min = 1, .max = INT32_MAX)),
     .output = FIELDS(FIELD(INT, "requeued", "How many events were requeued")),
     .state_size = sizeof(struct quarantine_sweep), .write = retry_all, .reply = wake_sink},
    // clang-format on
    {0}};
