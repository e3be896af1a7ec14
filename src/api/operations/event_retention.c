/* Showing, previewing, setting and clearing the retention of a project's events. */
#include "store/projects/event_retention.h"

#include "api/api.h"
#include "base/log.h"
#include "events/clickhouse/foreign_rows.h"
#include "events/clickhouse/script.h"
#include "events/schema/events_schema.h"
#include "store/paused.h"
#include "worker/job.h"

struct preview {
    int64_t cutoff_ms, events, foreign_rows;
};

static void copy_retention(void *out, const struct event_retention *retention)
{
    *(struct event_retention *)out = *retention;
}

static const char *state_of(const struct call *call, const struct event_retention *retention)
{
    struct paused paused;

    if (retention->project == 0) {
        return "off";
    }
    if (retention->hold != RETENTION_NOT_HELD || retention->awaits_export) {
        return "held";
    }
    paused_read(call->m->data, &paused);
    if (paused.on || call->m->clickhouse == NULL) {
        return "paused";
    }
    return retention->deleting_ms != 0 ? "deleting" : "active";
}

static int add_pipeline(void *list, struct sqlite3_stmt *row, struct err *e)
{
    (void)e;
    jw_text(list, NULL, db_column(row, 0));
    return 0;
}

/* Lists the pipelines of a kind that need events from before the cutoff, unless there are none. */
static int put_pipelines(struct call *call, const char *field, const char *kind, int64_t cutoff_ms,
                         struct err *e)
{
    size_t before = call->out->len;

    jw_array(call->out, field);
    size_t empty = call->out->len;
    int r = event_retention_each_pipeline(store_db(call->m->store), call->project, cutoff_ms, kind,
                                          add_pipeline, call->out, e);
    if (call->out->len == empty) {
        call->out->len = before;
    } else {
        jw_end_array(call->out);
    }
    return r;
}

static int show(struct call *call, struct err *e)
{
    struct event_retention retention = {0};
    int r = event_retention_each(store_db(call->m->store), call->project, copy_retention,
                                 &retention, e);

    jw_uint(call->out, "days", (uint64_t)retention.days);
    jw_cstr(call->out, "state", state_of(call, &retention));
    return r;
}

static int count_foreign_rows(struct call *call, struct store_reader *reader, struct preview *p,
                              struct err *e)
{
    const struct foreign_search search = {call->m->clickhouse, store_reader_db(reader),
                                          &call->m->cancel, call->project,
                                          call_input(call, "id")->text.ptr};
    return foreign_rows_count(&search, &p->foreign_rows, e);
}

static int count_expired(struct call *call, struct err *e)
{
    struct preview *p = call->state;
    struct script s = {.target = call->m->clickhouse, .cancel = &call->m->cancel};

    if (call->m->clickhouse == NULL) {
        return err_set(e, ERR_CONFLICT, "an event retention needs the engine or clickhouse_url");
    }
    p->cutoff_ms = event_retention_cutoff(call_input(call, "days")->number);
    struct store_reader *reader;
    int64_t below_id = 0;
    if (call_reader(call, &reader, e) != 0 ||
        event_retention_bound(store_reader_db(reader), call->project, p->cutoff_ms, &below_id, e) !=
            0) {
        return e->code;
    }
    p->events = script_count(
        &s,
        "SELECT count() AS n FROM " TABLE_NAME " FINAL WHERE is_deleted = 0 AND project = %s"
        " AND received_at < fromUnixTimestamp64Milli(toInt64(%lld)) AND event_id < %lld",
        script_quote(&s, call_input(call, "id")->text), (long long)p->cutoff_ms,
        (long long)below_id);
    script_end(&s);
    if (s.unreachable && call->m->clickhouse->embedded) {
        return err_set(e, ERR_ENGINE_UNAVAILABLE,
                       "cannot count the events: the analytics engine is starting or does not "
                       "respond; retry when `tallyman status` shows it running");
    }
    if (s.failed ||
        (!call->m->clickhouse->embedded && count_foreign_rows(call, reader, p, e) != 0)) {
        /* The cause can name paths and URLs. */
        bool explain = s.failed && caller_has(call->caller, SCOPE_INSTANCE_ADMIN);

        return err_set(e, ERR_ENGINE_UNAVAILABLE, "cannot count the events in ClickHouse: %s",
                       explain ? s.result.text : "retry later");
    }
    return 0;
}

static int put_preview(struct call *call, struct err *e)
{
    const struct preview *p = call->state;

    jw_uint(call->out, "events", (uint64_t)p->events);
    jw_time(call->out, "received_before", p->cutoff_ms);
    if (p->foreign_rows != 0) {
        jw_cstr(call->out, "warning",
                "ClickHouse has rows with this project ID from another server, or from after a "
                "restored backup; the retention applies to them too");
    }
    int r = put_pipelines(call, "waits_for_exports", "s3", p->cutoff_ms, e);
    return r != 0 ? r : put_pipelines(call, "webhooks_behind", "webhook", p->cutoff_ms, e);
}

static int set(struct call *call, struct err *e)
{
    const struct preview *p = call->state;

    return event_retention_set(call->m->store, call->project, call_input(call, "days")->number,
                               p->cutoff_ms, e);
}

static int report_set(struct call *call, struct err *e)
{
    const struct preview *p = call->state;

    log_line(LOG_INFO, "retention", "%s set project %s to keep events for %lld days; %lld expire",
             call->caller->name, call_input(call, "id")->text.ptr,
             (long long)call_input(call, "days")->number, (long long)p->events);
    job_wake(JOB_RETENTION);
    int r = show(call, e);
    return r != 0 ? r : put_preview(call, e);
}

static int clear(struct call *call, struct err *e)
{
    return event_retention_clear(call->m->store, call->project, e);
}

static int report_cleared(struct call *call, struct err *e)
{
    log_line(LOG_INFO, "retention", "%s cleared the event retention of project %s",
             call->caller->name, call_input(call, "id")->text.ptr);
    job_wake(JOB_RETENTION);
    return show(call, e);
}

#define RETENTION_PATH PROJECT_PATH "/event-retention"
#define DAYS_HELP      "Days to keep events after they were received"
#define DAYS_RANGE     .min = 1, .max = RETENTION_DAYS_MAX
#define STATE_FIELDS                                                   \
    FIELD(INT, "days", "Days that events are kept; 0 is permanently"), \
        FIELD(TEXT, "state", "off, active, deleting, paused or held")
#define PREVIEW_FIELDS                                                                  \
    FIELD(INT, "events", "Delivered events that expire now"),                           \
        FIELD(TIME, "received_before", "Events received before this time expire"),      \
        FIELD(TEXT, "warning", "Present if another server may own some of them",        \
              .optional = true),                                                        \
        FIELD(TEXTS, "waits_for_exports", "Exports that must write some of them first", \
              .optional = true),                                                        \
        FIELD(TEXTS, "webhooks_behind", "Webhooks that may miss some of them", .optional = true)

const struct operation event_retention_operations[] = {
    // clang-format off
    {.id = "get-event-retention", .summary = "Show how long a project keeps its events",
     .method = HTTP_GET, .path = RETENTION_PATH, .status = 200, .command = "event-retention show",
     .access = ACCESS_PROJECT, .scopes = SCOPE_PROJECT_MANAGE, .effect = EFFECT_READ,
     .output = FIELDS(STATE_FIELDS), .reply = show},
    {.id = "preview-event-retention", .summary = "Count the events that a retention would delete",
     .method = HTTP_GET, .path = RETENTION_PATH "/preview", .status = 200,
     .command = "event-retention preview",
     .access = ACCESS_PROJECT, .scopes = SCOPE_PROJECT_MANAGE, .effect = EFFECT_READ,
     .flags = OPERATION_SLOW_WORK, .input = FIELDS(QUERY_FIELD(INT, "days", DAYS_HELP, DAYS_RANGE)),
     .output = FIELDS(PREVIEW_FIELDS),
     .state_size = sizeof(struct preview), .work = count_expired, .reply = put_preview},
    {.id = "set-event-retention", .summary = "Delete a project's old events, now and from now on",
     .method = HTTP_PUT, .path = RETENTION_PATH, .status = 200, .command = "event-retention set",
     .access = ACCESS_PROJECT, .scopes = SCOPE_PROJECT_MANAGE, .effect = EFFECT_DESTRUCTIVE,
     .flags = OPERATION_SLOW_WORK | OPERATION_IDEMPOTENT,
     .input = FIELDS(FIELD(INT, "days", DAYS_HELP, DAYS_RANGE)),
     .output = FIELDS(STATE_FIELDS, PREVIEW_FIELDS), .state_size = sizeof(struct preview),
     .work = count_expired, .write = set, .reply = report_set},
    {.id = "clear-event-retention", .summary = "Keep a project's remaining events permanently",
     .method = HTTP_DELETE, .path = RETENTION_PATH, .status = 200,
     .command = "event-retention clear",
     .access = ACCESS_PROJECT, .scopes = SCOPE_PROJECT_MANAGE, .effect = EFFECT_WRITE,
     .flags = OPERATION_IDEMPOTENT, .output = FIELDS(STATE_FIELDS),
     .write = clear, .reply = report_cleared},
    // clang-format on
    {0}};
