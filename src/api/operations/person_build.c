/* Builds persons from delivered events, a page per request, in the order of arrival. The position
 * commits with the changes. Events count as historical, so applying one twice is harmless. */
#include "api/operations/mutations.h"
#include "events/clickhouse/statement.h"
#include "events/persons/person_rules.h"
#include "os/os.h"
#include "store/projects/project_deletion.h"
#include "store/sql.h"
#include "json/tolerant.h"

#define SLICE_NS UINT64_C(5000000)

static const char columns[] = "event_id, type, event, distinct_id, anonymous_id, "
                              "toUnixTimestamp64Milli(received_at) AS received_ms, "
                              "toUnixTimestamp64Micro(timestamp) AS timestamp_us, properties";

struct build {
    int64_t after, through; /* event ids; through is 0 on the last page */
    struct slice rows;
    uint64_t applied;
};

static int select_page(struct call *call, int events, struct err *e)
{
    struct build *b = call->state;
    struct buf rest = {0};

    buf_printf(&rest, "event_id > %lld ORDER BY event_id LIMIT 1 OFFSET %d", (long long)b->after,
               events - 1);
    buf_clear(&call->scratch);
    int r = mutations_select(call, "event_id", false, &rest, e);
    if (r != 0) {
        return r;
    }
    b->through = statement_number(buf_slice(&call->scratch), "event_id");
    buf_printf(&rest,
               "event_id > %lld AND event_id <= %lld AND is_deleted = 0 AND %s ORDER BY event_id",
               (long long)b->after, (long long)(b->through != 0 ? b->through : INT64_MAX),
               PERSON_EVENT_CONDITION);
    buf_clear(&call->scratch);
    r = mutations_select(call, columns, true, &rest, e);
    b->rows = buf_slice(&call->scratch);
    return r;
}

static int read_page(struct call *call, struct err *e)
{
    struct build *b = call->state;
    struct store_reader *reader;
    int r = call_reader(call, &reader, e);

    r = r != 0 ? r
               : sql_numbers(store_reader_db(reader),
                             "SELECT after_id FROM person_builds WHERE project = ?1",
                             SQL_ARGS(SQL_INT(call->project)), &b->after, e);
    if (r != 0) {
        return r;
    }
    /* A page can exceed the limits on the result's size or the query's memory. */
    int events = (int)call_input(call, "page_size")->number;
    do {
        b->through = -1;
        r = select_page(call, events, e);
        events /= 8;
    } while (r != 0 && b->through >= 0 && events > 0);
    return r;
}

static int apply_row(struct call *call, struct person_cache *persons, struct slice row,
                     struct err *e)
{
    struct queue_event ev = {.project = call->project,
                             .received_ms = statement_number(row, "received_ms"),
                             .timestamp_us = statement_number(row, "timestamp_us")};
    struct slice properties = SLICE("{}");
    struct {
        const char *name;
        struct slice *text;
        struct buf memory;
    } texts[] = {{"type", &ev.type, {0}},
                 {"event", &ev.event, {0}},
                 {"distinct_id", &ev.distinct_id, {0}},
                 {"anonymous_id", &ev.anonymous_id, {0}},
                 {"properties", &properties, {0}}};
    int r = 0;

    for (size_t i = 0; r == 0 && i < sizeof texts / sizeof *texts; i++) {
        struct slice value, inner;

        if (json_member(row, slice_cstr(texts[i].name), &value) && json_string_raw(value, &inner) &&
            inner.len != 0) {
            json_unescape(inner, &texts[i].memory);
            *texts[i].text = buf_slice(&texts[i].memory);
        }
        r = texts[i].memory.failed ? err_set(e, ERR_NO_MEMORY, "out of memory for an event") : 0;
    }
    if (r == 0 && json_tolerant_check(properties, &properties, NULL) == 0) {
        r = person_rules_apply(call->m->store, persons, call_input(call, "id")->text.ptr, &ev,
                               properties, true, e);
    }
    for (size_t i = 0; i < sizeof texts / sizeof *texts; i++) {
        buf_free(&texts[i].memory);
    }
    return r;
}

static int apply_slice(struct call *call, struct err *e)
{
    struct build *b = call->state;
    struct sqlite3 *db = store_db(call->m->store);
    uint64_t until_ns = os_clock_mono_ns() + SLICE_NS;
    struct person_cache persons = {0};
    int64_t live = 0;
    int r = sql_numbers(db, "SELECT 1 FROM projects WHERE id = ?1 AND " PROJECT_IS_LIVE("id"),
                        SQL_ARGS(SQL_INT(call->project)), &live, e);

    if (r == 0 && live == 0) {
        return err_set(e, ERR_NOT_FOUND, "the project was deleted");
    }
    for (struct slice row;
         r == 0 && os_clock_mono_ns() < until_ns && statement_next_row(&b->rows, &row);) {
        r = apply_row(call, &persons, row, e);
        b->after = statement_number(row, "event_id");
        b->applied++;
    }
    r = person_cache_finish(&persons, call->m->store, r, e);
    bool more = b->rows.len != 0;
    r = r != 0
            ? r
            : sql_run(db, "REPLACE INTO person_builds VALUES(?1, ?2)",
                      SQL_ARGS(SQL_INT(call->project), SQL_INT(more ? b->after : b->through)), e);
    return r == 0 && more ? STORE_AGAIN : r;
}

static int reply(struct call *call, struct err *e)
{
    const struct build *b = call->state;

    (void)e;
    jw_uint(call->out, "events", b->applied);
    jw_bool(call->out, "done", b->through == 0);
    return 0;
}

const struct operation person_build_operations[] = {
    // clang-format off
    {.id = "build-persons", .summary = "Build persons from delivered events, page by page",
     .method = HTTP_POST, .path = PROJECT_PATH "/persons/build", .status = 202,
     .command = "person build",
     .access = ACCESS_PROJECT, .scopes = SCOPE_EVENTS_EDIT, .effect = EFFECT_WRITE,
     .flags = OPERATION_SLOW_WORK | OPERATION_BACKGROUND | OPERATION_IDEMPOTENT,
     .input = FIELDS(FIELD(INT, "page_size", "Events to search in one request", .min = 1,
                           .max = 10000000, .fallback = "200000")),
     .output = FIELDS(FIELD(INT, "events", "Events about persons that this request read"),
                      FIELD(BOOL, "done", "Repeat the request until this is true")),
     .state_size = sizeof(struct build), .work = read_page, .write = apply_slice, .reply = reply},
    // clang-format on
    {0}};
