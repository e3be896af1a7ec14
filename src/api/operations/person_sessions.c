/* One person's sessions with their sources, by which the console groups a timeline. */
#include "api/reports/analysis.h"
#include "events/clickhouse/statement.h"
#include "events/schema/derived.h"

SQL_FILE(person_sessions_sql, "src/api/operations/person_sessions.sql");

static int query_sessions(struct call *call, struct err *e)
{
    struct buf user = {0}, from = {0}, to = {0}, limit = {0}, sql = {0};
    const struct sql_value *values = SQL_VALUES({"user", .text = &user}, {"from", .text = &from},
                                                {"to", .text = &to}, {"limit", .text = &limit});

    statement_put_string(&user, call_input(call, "distinct_id")->text);
    statement_put_string(&from, call_input(call, "from")->text);
    statement_put_string(&to, call_input(call, "to")->text);
    buf_printf(&limit, "%lld", (long long)call_input(call, "limit")->number);
    sql_expand(&sql, "{{sessions of the person}}",
               &(struct sql_scope){person_sessions_sql, values, &derived_from_json});
    struct slice kept = {sql.failed ? NULL : arena_copy(call->arena, buf_slice(&sql)), sql.len};
    buf_free(&user);
    buf_free(&from);
    buf_free(&to);
    buf_free(&limit);
    buf_free(&sql);
    return kept.ptr != NULL ? call_query(call, kept, e)
                            : err_set(e, ERR_NO_MEMORY, "out of memory for the query");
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

const struct operation person_sessions_operations[] = {
    // clang-format off
    {.id = "get-person-sessions", .summary = "Show a person's sessions in a period, with sources",
     .method = HTTP_GET, .path = PROJECT_PATH "/persons/sessions", .status = 200,
     .access = ACCESS_PROJECT, .scopes = SCOPE_QUERY_READ, .effect = EFFECT_READ,
     .input = FIELDS(QUERY_FIELD(TEXT, "distinct_id", "Any of the person's distinct IDs",
                                 .max = ANALYSIS_TEXT_BYTES),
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
