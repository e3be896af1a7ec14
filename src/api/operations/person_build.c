/* Builds persons from delivered events, a page per request, in the order of arrival. The position
 * commits with the changes. Events count as historical, so applying one twice is harmless.
 *
 * A rebuild first resets the project's persons, and waits until the events that had changed them
 * are delivered. Its row in person_rebuilds lasts until the last page, whichever operation
 * requests it. */
#include "api/operations/mutations.h"
#include "api/query/api_query.h"
#include "events/clickhouse/page_rows.h"
#include "events/clickhouse/statement.h"
#include "events/parts/guard.h"
#include "events/persons/person_rules.h"
#include "os/os.h"
#include "store/projects/project_deletion.h"
#include "store/queue/delivered.h"
#include "store/sql.h"
#include "json/tolerant.h"

#define SLICE_NS           UINT64_C(5000000)
#define RESETS_PER_REQUEST 20000
#define RESETS_DONE        INT64_MAX /* in person_rebuilds.after_person */

static const char columns[] = "event_id, uuid, type, event, distinct_id, anonymous_id, "
                              "toUnixTimestamp64Milli(received_at) AS received_ms, "
                              "toUnixTimestamp64Micro(timestamp) AS timestamp_us, properties, "
                              "if(" EXPORTED_PERSON_CONDITION ", raw, '') AS exported";

enum stage { BUILDING, STARTING, RESETTING, WAITING };

struct build {
    enum stage stage;
    bool rebuilding, done;
    int64_t after, through; /* event ids; through is 0 on the last page */
    size_t page_events;     /* to search in this request, and then in the next */
    int64_t undelivered;
    int64_t received_ms, position; /* of the last row without a timestamp of its own */
    struct slice rows;
    uint64_t applied, resets;
};

static int select_page(struct call *call, size_t events, struct err *e)
{
    struct build *b = call->state;
    struct buf rest = {0};

    buf_printf(&rest, "event_id > %lld ORDER BY event_id LIMIT 1 OFFSET %zu", (long long)b->after,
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

static int read_stage(struct call *call, struct err *e)
{
    struct build *b = call->state;
    struct store_reader *reader;
    int64_t row[3] = {0};
    int r = call_reader(call, &reader, e);

    if (r == 0) {
        r = sql_numbers(
            store_reader_db(reader),
            "SELECT (SELECT after_id FROM person_builds WHERE project = ?1),"
            " ifnull((SELECT after_person FROM person_rebuilds WHERE project = ?1), -1),"
            " (SELECT count(*) FROM delivery_ready WHERE project = ?1 AND id <="
            "  (SELECT through_event FROM person_rebuilds WHERE project = ?1))",
            SQL_ARGS(SQL_INT(call->project)), row, e);
    }
    b->after = row[0];
    b->rebuilding = row[1] >= 0;
    b->undelivered = row[2];
    if (b->rebuilding) {
        b->stage = row[1] != RESETS_DONE ? RESETTING : b->undelivered != 0 ? WAITING : BUILDING;
    }
    return r;
}

static int read_page(struct call *call, struct err *e)
{
    struct build *b = call->state;
    int r = read_stage(call, e);

    if (r == 0 && b->stage != RESETTING) {
        manage_flush_events(call->m, call->project);
    }
    if (r != 0 || b->stage == RESETTING || b->stage == WAITING) {
        return r;
    }
    if (b->stage == STARTING) { /* nothing is reset unless the events can be read */
        return select_page(call, 1, e);
    }
    /* A page can exceed the limits on the result's size or the query's memory. */
    size_t most = (size_t)call_input(call, "page_size")->number;
    for (size_t events = b->page_events < most ? b->page_events : most; events > 0;
         events = b->through >= 0 ? page_rows_fewer(events) : 0) {
        b->through = -1;
        r = select_page(call, events, e);
        if (r == 0) {
            b->page_events = page_rows_next(events, b->rows.len, LOOKUP_BYTES_MAX);
            break;
        }
    }
    return r;
}

/* Events that arrived together without timestamps have the same time. A rebuild spreads them over
 * the preceding millisecond, so that they apply in their order again. */
static void keep_order(struct build *b, struct queue_event *ev)
{
    if (b->rebuilding && ev->timestamp_us >= ev->received_ms * 1000) {
        b->position = b->received_ms == ev->received_ms ? b->position + (b->position < 999) : 0;
        b->received_ms = ev->received_ms;
        ev->timestamp_us = ev->received_ms * 1000 - 999 + b->position;
    }
}

static int apply_row(struct call *call, struct person_cache *persons, struct slice row,
                     struct err *e)
{
    struct queue_event ev = {.project = call->project,
                             .received_ms = statement_number(row, "received_ms"),
                             .timestamp_us = statement_number(row, "timestamp_us")};
    struct slice properties = SLICE("{}"), exported = {0};
    struct {
        const char *name;
        struct slice *text;
        struct buf memory;
    } texts[] = {{"type", &ev.type, {0}},
                 {"event", &ev.event, {0}},
                 {"distinct_id", &ev.distinct_id, {0}},
                 {"anonymous_id", &ev.anonymous_id, {0}},
                 {"properties", &properties, {0}},
                 {"exported", &exported, {0}}};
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
        const struct person_event event = {.event_id = statement_number(row, "event_id"),
                                           .project = call_input(call, "id")->text.ptr,
                                           .ev = &ev,
                                           .properties = properties,
                                           .exported = exported,
                                           .historical = true};

        keep_order(call->state, &ev);
        r = statement_uuid(row, "uuid", &ev.uuid)
                ? person_rules_apply(call->m->store, persons, &event, e)
                : err_set(e, ERR_ENGINE_UNAVAILABLE, "ClickHouse returned an unexpected row");
    }
    for (size_t i = 0; i < sizeof texts / sizeof *texts; i++) {
        buf_free(&texts[i].memory);
    }
    return r;
}

static int apply_slice(struct call *call, uint64_t until_ns, struct err *e)
{
    struct build *b = call->state;
    struct sqlite3 *db = store_db(call->m->store);
    struct person_cache persons = {0};
    int64_t now[2] = {0};
    int r = sql_numbers(db,
                        "SELECT (SELECT after_id FROM person_builds WHERE project = ?1),"
                        " (SELECT count(*) FROM person_rebuilds WHERE project = ?1)",
                        SQL_ARGS(SQL_INT(call->project)), now, e);

    if (r != 0 || now[0] != b->after || (now[1] != 0) != b->rebuilding) {
        return r; /* another request has moved the position */
    }
    for (struct slice row;
         r == 0 && os_clock_mono_ns() < until_ns && statement_next_row(&b->rows, &row);) {
        r = apply_row(call, &persons, row, e);
        b->after = statement_number(row, "event_id");
        b->applied++;
    }
    r = person_cache_finish(&persons, call->m->store, r, e);
    bool more = b->rows.len != 0;
    b->done = !more && b->through == 0;
    r = r != 0
            ? r
            : sql_run(db, "REPLACE INTO person_builds VALUES(?1, ?2)",
                      SQL_ARGS(SQL_INT(call->project), SQL_INT(more ? b->after : b->through)), e);
    if (r == 0 && b->done) {
        r = sql_run(db, "DELETE FROM person_rebuilds WHERE project = ?1",
                    SQL_ARGS(SQL_INT(call->project)), e);
    }
    return r == 0 && more ? STORE_AGAIN : r;
}

/* Resets the first person after *row, which becomes that person's row or RESETS_DONE. */
static int reset_next(struct call *call, int64_t *row, struct err *e)
{
    struct store *s = call->m->store;
    const int64_t after = *row;
    struct person p = {0};

    *row = RESETS_DONE;
    int r = sql_numbers(store_db(s),
                        "SELECT id FROM persons WHERE project = ?1 AND id > ?2 ORDER BY id LIMIT 1",
                        SQL_ARGS(SQL_INT(call->project), SQL_INT(after)), row, e);
    r = r != 0 || *row == RESETS_DONE ? r : person_load(s, call->project, *row, &p, e);
    r = r != 0 || p.id_count == 0 || (p.detached && p.id_count == 1) ? r : person_reset(s, &p, e);
    profile_free(&p.profile);
    return r;
}

/* Persons that capture creates meanwhile come last, so they are reset too. */
static int reset_slice(struct call *call, uint64_t until_ns, struct err *e)
{
    struct build *b = call->state;
    struct sqlite3 *db = store_db(call->m->store);
    const struct sql_arg *project = SQL_ARGS(SQL_INT(call->project));
    int64_t row = RESETS_DONE;
    int r = b->stage != STARTING
                ? 0
                : sql_run(db, "INSERT OR IGNORE INTO person_rebuilds VALUES(?1, 0, 0)", project, e);

    b->stage = RESETTING;
    r = r != 0 ? r
               : sql_numbers(db, "SELECT after_person FROM person_rebuilds WHERE project = ?1",
                             project, &row, e);
    if (r != 0 || row == RESETS_DONE) {
        return r;
    }
    for (; r == 0 && row != RESETS_DONE && os_clock_mono_ns() < until_ns; b->resets++) {
        r = reset_next(call, &row, e);
    }
    r = r != 0 ? r : sql_run(db, "DELETE FROM person_builds WHERE project = ?1", project, e);
    if (r == 0 && row == RESETS_DONE) { /* the events bring back those that still apply */
        r = sql_run(db, "DELETE FROM person_refusals WHERE project = ?1", project, e);
    }
    if (r == 0) {
        r = sql_run(
            db,
            "UPDATE person_rebuilds SET after_person = ?2, through_event = ifnull("
            "(SELECT max(id) FROM delivery_ready WHERE project = ?1), 0) WHERE project = ?1",
            SQL_ARGS(SQL_INT(call->project), SQL_INT(row)), e);
    }
    return r == 0 && row != RESETS_DONE && b->resets < RESETS_PER_REQUEST ? STORE_AGAIN : r;
}

static int write_slice(struct call *call, struct err *e)
{
    const struct build *b = call->state;
    int64_t live = 0;
    int r = sql_numbers(store_db(call->m->store),
                        "SELECT 1 FROM projects WHERE id = ?1 AND " PROJECT_IS_LIVE("id"),
                        SQL_ARGS(SQL_INT(call->project)), &live, e);

    if (r == 0 && live == 0) {
        return err_set(e, ERR_NOT_FOUND, "the project was deleted");
    }
    if (r != 0 || b->stage == WAITING) {
        return r;
    }
    return (b->stage == BUILDING ? apply_slice : reset_slice)(call, os_clock_mono_ns() + SLICE_NS,
                                                              e);
}

static size_t page_slot(const struct call *call)
{
    return (size_t)call->project % (sizeof call->m->build_pages / sizeof *call->m->build_pages);
}

static int recall_page_size(struct call *call, struct err *e)
{
    struct build *b = call->state;
    bool known = call->m->build_pages[page_slot(call)].project == call->project;

    (void)e;
    b->page_events = known ? call->m->build_pages[page_slot(call)].events : PAGE_ROWS_FIRST;
    return 0;
}

static int start_rebuild(struct call *call, struct err *e)
{
    struct build *b = call->state;
    char loss[LOSS_DETAIL_BYTES];

    b->stage = STARTING;
    if (delivered_find_loss(store_db(call->m->store), call_input(call, "id")->text.ptr, loss, e) !=
        0) {
        return e->code;
    }
    return guard_has_lost_events() || loss[0] != '\0'
               ? err_set(e, ERR_CONFLICT,
                         "a rebuild needs all events, but some are missing or damaged; see "
                         "`tallyman status`")
               : recall_page_size(call, e);
}

static int reply(struct call *call, struct err *e)
{
    const struct build *b = call->state;

    (void)e;
    call->m->build_pages[page_slot(call)].project = b->done ? 0 : call->project;
    call->m->build_pages[page_slot(call)].events = b->page_events;
    jw_uint(call->out, "events", b->applied);
    jw_bool(call->out, "done", b->done);
    if (b->stage == WAITING) {
        jw_uint(call->out, "undelivered", (uint64_t)b->undelivered);
    }
    return 0;
}

static const struct field input[] = {FIELD(INT, "page_size",
                                           "The most events to search in one request", .min = 1,
                                           .max = 10000000, .fallback = "200000"),
                                     {0}};

static const struct field output[] = {
    FIELD(INT, "events", "Events about persons that this request read"),
    FIELD(BOOL, "done", "Repeat the request until this is true"),
    FIELD(INT, "undelivered", "Queued events that a rebuild is waiting for", .optional = true),
    {0}};

const struct operation person_build_operations[] = {
    // clang-format off
    {.id = "build-persons", .summary = "Build persons from delivered events, page by page",
     .method = HTTP_POST, .path = PROJECT_PATH "/persons/build", .status = 202,
     .command = "person build",
     .access = ACCESS_PROJECT, .scopes = SCOPE_EVENTS_EDIT, .effect = EFFECT_WRITE,
     .flags = OPERATION_SLOW_WORK | OPERATION_BACKGROUND | OPERATION_IDEMPOTENT,
     .input = input, .output = output,
     .state_size = sizeof(struct build),
     .prepare = recall_page_size, .work = read_page, .write = write_slice, .reply = reply},
    {.id = "rebuild-persons", .summary = "Discard all persons and build them from events again",
     .method = HTTP_POST, .path = PROJECT_PATH "/persons/rebuild", .status = 202,
     .command = "person rebuild",
     .access = ACCESS_PROJECT, .scopes = SCOPE_EVENTS_EDIT, .effect = EFFECT_DESTRUCTIVE,
     .flags = OPERATION_SLOW_WORK | OPERATION_BACKGROUND | OPERATION_IDEMPOTENT,
     .input = input, .output = output, .state_size = sizeof(struct build),
     .prepare = start_rebuild, .work = read_page, .write = write_slice, .reply = reply},
    // clang-format on
    {0}};
