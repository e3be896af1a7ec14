/* One person's totals, and their sessions with sources, by which the console groups a timeline. */
#include "api/reports/analysis.h"
#include "base/ensure.h"
#include "base/timefmt.h"
#include "events/clickhouse/statement.h"
#include "events/schema/derived.h"

SQL_FILE(person_sessions_sql, "src/api/operations/person_sessions.sql");

/* Runs `statement` with the input distinct_id, and with `values`. `since_s` may be NULL. */
static int run(struct call *call, const char *statement, const struct sql_value *values,
               const int64_t *since_s, struct err *e)
{
    struct buf user = {}, sql = {};
    const struct sql_scope shared = {nullptr, SQL_VALUES({"user", .text = &user}),
                                     &derived_from_json};

    statement_put_string(&user, call_input(call, "distinct_id")->text);
    sql_expand(&sql, statement, &(struct sql_scope){person_sessions_sql, values, &shared});
    struct slice kept = {sql.failed ? NULL : arena_copy(call->arena, buf_slice(&sql)), sql.len};
    buf_free(&user);
    buf_free(&sql);
    if (kept.ptr == nullptr) {
        return err_set(e, ERR_NO_MEMORY, "out of memory for the query");
    }
    return since_s != nullptr ? call_query_since(call, kept, *since_s, e)
                              : call_query(call, kept, e);
}

static int query_sessions(struct call *call, struct err *e)
{
    struct buf from = {0}, to = {0}, limit = {0};
    struct instant start;

    ensure(timefmt_parse_instant(call_input(call, "from")->text, &start));
    const int64_t since_s = start.seconds - 86400; /* as in {{keys of the person}} */
    statement_put_string(&from, call_input(call, "from")->text);
    statement_put_string(&to, call_input(call, "to")->text);
    buf_printf(&limit, "%lld", (long long)call_input(call, "limit")->number);
    int r = run(call, "{{sessions of the person}}",
                SQL_VALUES({"from", .text = &from}, {"to", .text = &to}, {"limit", .text = &limit},
                           {"join persons", .sql = ""}),
                &since_s, e);
    buf_free(&from);
    buf_free(&to);
    buf_free(&limit);
    return r;
}

static int query_activity(struct call *call, struct err *e)
{
    return run(call, "{{activity of the person}}",
               SQL_VALUES({"rows", .sql = "own"}, {"times of rows", .sql = "own"},
                          {"stream", .sql = "stream"}),
               nullptr, e);
}

static int send_activity(struct call *call, struct err *e)
{
    struct json_iter rows = analysis_rows(call);
    struct slice row;

    if (!json_next_element(&rows, &row)) {
        return err_set(e, ERR_ENGINE_UNAVAILABLE, "ClickHouse returned no row");
    }
    analysis_put_columns(call->out, call->op->output, row,
                         COLUMNS("event_count", "session_count", "first_seen", "last_seen"));
    analysis_put_delivery(call);
    return 0;
}

static const struct field session[] = {
    FIELD(TEXT, "session_id", "As in the view sessions"),
    FIELD(TIME, "started_at", "The time of the first event"),
    FIELD(TIME, "ended_at", "The time of the last event"),
    FIELD(INT, "event_count", "The number of the person's events"),
    FIELD(TEXT, "referring_domain", "The first referrer's host, $direct, or empty"),
    FIELD(TEXT, "utm_source", "The first campaign source, or empty"),
    FIELD(TEXT, "utm_medium", "The first campaign medium, or empty"),
    FIELD(TEXT, "utm_campaign", "The first campaign name, or empty"),
    FIELD(TEXT, "browser", "The browser's name, or empty"),
    FIELD(TEXT, "os", "The operating system's name, or empty"),
    {0}};

static int send_sessions(struct call *call, struct err *e)
{
    struct json_iter rows = analysis_rows(call);

    (void)e;
    jw_array(call->out, "sessions");
    for (struct slice row; json_next_element(&rows, &row);) {
        jw_object(call->out, NULL);
        analysis_put_columns(call->out, session, row,
                             COLUMNS("session_id", "first_time", "last_time", "event_count",
                                     "referring_domain", "utm_source", "utm_medium", "utm_campaign",
                                     "browser", "os"));
        jw_end_object(call->out);
    }
    jw_end_array(call->out);
    analysis_put_delivery(call);
    return 0;
}

// clang-format off
#define USER_FIELD                                                                                \
    QUERY_FIELD(TEXT, "distinct_id", "Any of the person's distinct IDs. Their daily IDs' events " \
                "are left out, and a daily ID selects only its own", .max = ANALYSIS_TEXT_BYTES)
// clang-format on

const struct operation person_sessions_operations[] = {
    // clang-format off
    {.id = "get-person-activity", .summary = "Count a person's events and sessions",
     .method = HTTP_GET, .path = PROJECT_PATH "/persons/activity", .status = 200,
     .access = ACCESS_PROJECT, .scopes = SCOPE_QUERY_READ, .effect = EFFECT_READ,
     .input = FIELDS(USER_FIELD),
     .output = FIELDS(FIELD(INT, "event_count", "The number of the person's events"),
                      FIELD(INT, "session_count", "The number of sessions that they form"),
                      FIELD(TIME, "first_seen", "The time of the first event", .nullable = true),
                      FIELD(TIME, "last_seen", "The time of the last event", .nullable = true),
                      DELIVERY_FIELD),
     .prepare = query_activity, .reply = send_activity},
    {.id = "get-person-sessions", .summary = "Show a person's sessions in a period, with sources",
     .method = HTTP_GET, .path = PROJECT_PATH "/persons/sessions", .status = 200,
     .access = ACCESS_PROJECT, .scopes = SCOPE_QUERY_READ, .effect = EFFECT_READ,
     .input = FIELDS(USER_FIELD,
                     QUERY_FIELD(TIME, "from", "The start of the period"),
                     QUERY_FIELD(TIME, "to", "Its end, inclusive"),
                     QUERY_FIELD(INT, "limit", "Maximum number of sessions", .min = 1, .max = 1000,
                                 .fallback = "100")),
     .output = FIELDS(FIELD(OBJECTS, "sessions", "Newest first, from the person's events up to a "
                            "day outside the period", .members = session),
                      DELIVERY_FIELD),
     .prepare = query_sessions, .reply = send_sessions},
    // clang-format on
    {0}};
