/* What `tallyman import` compares a file with before it sends any event. The key may be unable to
 * read events, so their names appear only as hashes. There are two operations because webhooks are
 * checked also on a server that cannot run queries. */
#include <sys/param.h>

#include "api/reports/analysis.h"
#include "base/timefmt.h"
#include "events/clickhouse/statement.h"
#include "events/ingest/name_hash.h"
#include "store/reader.h"
#include "store/sql.h"

SQL_FILE(import_check_sql, "src/api/operations/import_check.sql");

static constexpr uint64_t LIVE_NAMES_MAX = 10000;
/* A day within the range of ClickHouse's times. */
static constexpr int64_t TIME_S_MIN = -2208902400;
static constexpr int64_t TIME_S_MAX = 10413619200;

/* ---- the project and its webhooks ---- */

static int put_webhook(void *ctx, struct sqlite3_stmt *row, struct err *e)
{
    struct call *call = ctx;
    struct slice id = {}, label = {}, names = {}, name = {};
    int r = sql_column_copy(row, 0, call->arena, &id, e);

    r = r != 0 ? r : sql_column_copy(row, 1, call->arena, &label, e);
    r = r != 0 ? r : sql_column_copy(row, 2, call->arena, &names, e);
    if (r != 0) {
        return r;
    }
    bool shows_label = label.len > 0 && caller_has(call->caller, SCOPE_PROJECT_MANAGE);
    jw_object(call->out, nullptr);
    jw_cstr(call->out, "id", id.ptr);
    jw_cstr(call->out, "name", shows_label ? label.ptr : nullptr);
    jw_time(call->out, "created_at", sqlite3_column_int64(row, 3));
    jw_array(call->out, "name_hashes");
    struct json_iter it = json_iter_array(names);
    for (struct slice value; r == 0 && json_next_element(&it, &value);) {
        r = call_unescape(call, value, &name, e);
        jw_cstr(call->out, nullptr, name_hash_of(name).text);
    }
    jw_end_array(call->out);
    jw_end_object(call->out);
    return r;
}

static int list_webhooks(struct call *call, struct err *e)
{
    struct store_reader *reader;
    int r = call_reader(call, &reader, e);

    if (r != 0) {
        return r;
    }
    jw_array(call->out, "webhooks");
    r = sql_each(store_reader_db(reader),
                 "SELECT name, label, ifnull(settings -> 'names', '[]'), created_ms FROM pipelines"
                 " WHERE project = ?1 AND kind = 'webhook' AND source = 'events' ORDER BY id",
                 SQL_ARGS(SQL_INT(call->project)), put_webhook, call, e);
    jw_end_array(call->out);
    return r;
}

static int describe_project(struct call *call, struct err *)
{
    const struct project *project = call_project(call);

    jw_cstr(call->out, "timezone", project->time_zone);
    jw_time(call->out, "created_at", project->created_ms);
    return 0;
}

/* ---- live events ---- */

static void put_bound(struct buf *sql, const struct input *input, int64_t fallback_s)
{
    struct instant time = {.seconds = fallback_s};

    if (input->given) {
        (void)timefmt_parse_instant(input->text, &time);
    }
    buf_printf(sql, "fromUnixTimestamp64Milli(toInt64(%lld000), 'UTC')",
               (long long)MIN(MAX(time.seconds, TIME_S_MIN), TIME_S_MAX));
}

static int query_live_events(struct call *call, struct err *e)
{
    struct buf source = {}, since = {}, until = {}, limit = {}, sql = {};
    const struct sql_value *values =
        SQL_VALUES({"source", .text = &source}, {"since", .text = &since},
                   {"until", .text = &until}, {"limit", .text = &limit});
    uint64_t rows_max = call->m->query.rows_max;

    statement_put_string(&source, call_input(call, "source")->text);
    put_bound(&since, call_input(call, "since"), TIME_S_MIN);
    put_bound(&until, call_input(call, "until"), TIME_S_MAX);
    buf_printf(&limit, "%llu",
               (unsigned long long)(rows_max < LIVE_NAMES_MAX ? rows_max : LIVE_NAMES_MAX));
    sql_expand(&sql, "{{live events}}", &(struct sql_scope){import_check_sql, values, nullptr});
    struct slice kept = {sql.failed ? nullptr : arena_copy(call->arena, buf_slice(&sql)), sql.len};
    buf_free(&source);
    buf_free(&since);
    buf_free(&until);
    buf_free(&limit);
    buf_free(&sql);
    return kept.ptr != nullptr ? call_query(call, kept, e)
                               : err_set(e, ERR_NO_MEMORY, "out of memory for the query");
}

static int send_live_events(struct call *call, struct err *)
{
    struct json_iter rows = analysis_rows(call);

    jw_array(call->out, "events");
    for (struct slice row; json_next_element(&rows, &row);) {
        jw_raw(call->out, nullptr, row);
    }
    jw_end_array(call->out);
    return 0;
}

static const struct field webhook[] = {
    FIELD(TEXT, "id", "The pipeline's id"),
    FIELD(TEXT, "name", "Null if it has none, or without project:manage", .nullable = true),
    FIELD(TIME, "created_at", "When the webhook was created"),
    FIELD(TEXTS, "name_hashes", "Of the event names that it sends, as name_hash; empty for all"),
    {}};

static const struct field live_event[] = {
    FIELD(TEXT, "name_hash", "The first 16 hexadecimal digits of the SHA-256 of the event name"),
    FIELD(TIME, "starts_at", "The time of the first such event"),
    FIELD(TIME, "ends_at", "That of the last, plus a day unless all events arrived late"),
    FIELD(BOOL, "accepted", "The import's source already has events of this name in the period"),
    {}};

const struct operation import_check_operations[] = {
    // clang-format off
    {.id = "get-import-target", .summary = "Show the settings and webhooks that affect an import",
     .method = HTTP_GET, .path = PROJECT_PATH "/import/target", .status = 200,
     .access = ACCESS_PROJECT, .scopes = SCOPE_EVENTS_WRITE, .effect = EFFECT_READ,
     .flags = OPERATION_NO_MCP,
     .output = FIELDS(FIELD(OBJECTS, "webhooks", "Those that send events", .members = webhook),
                      FIELD(TEXT, "timezone", "That of the project's reports, or empty"),
                      FIELD(TIME, "created_at", "When the project was created")),
     .work = list_webhooks, .reply = describe_project},
    {.id = "get-import-live-events", .summary = "Show the periods that an import could overlap",
     .method = HTTP_GET, .path = PROJECT_PATH "/import/live-events", .status = 200,
     .access = ACCESS_PROJECT, .scopes = SCOPE_EVENTS_WRITE, .effect = EFFECT_READ,
     .flags = OPERATION_NO_MCP,
     .input = FIELDS(QUERY_FIELD(TEXT, "source", "The import's source, whose events are not live",
                                 .max = ANALYSIS_TEXT_BYTES, .fallback = "import"),
                     QUERY_FIELD(TIME, "since", "Ignore earlier events", .optional = true),
                     QUERY_FIELD(TIME, "until", "Ignore later events", .optional = true)),
     .output = FIELDS(FIELD(OBJECTS, "events", "One for each of the 10,000 most frequent names",
                            .members = live_event)),
     .prepare = query_live_events, .reply = send_live_events},
    // clang-format on
    {}};
