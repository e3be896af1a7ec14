/* The schema and the catalog: what a project can query, and which events it has.
 *
 * Both run as project queries. The schema therefore lists every view that projects may read; a new
 * view only needs descriptions for its columns below. */
#include "api/api.h"
#include "base/sql_file.h"
#include "events/clickhouse/statement.h"
#include "events/schema/derived.h"
#include "os/os.h"
#include "json/field.h"

SQL_FILE(discovery_sql, "src/api/operations/discovery.sql");

#define PROPERTIES_MAX "500"
#define SAMPLE_PER_DAY "100"
#define DAY_S          86400

/* The first match wins. Without a table, an entry applies to every view. */
static const struct {
    const char *column, *text, *table;
} descriptions[] = {
    {"session_id", "The client's session, or else its anonymous_id and the start time", "sessions"},
    {"distinct_id", "The user or device of the session's last event", "sessions"},
    {"started_at", "The time of the first event", "sessions"},
    {"ended_at", "The time of the last event", "sessions"},
    {"duration", "Whole seconds from the first event to the last", "sessions"},
    {"event_count", "The number of events", "sessions"},
    {"pageview_count", "The number of page and screen views", "sessions"},
    {"is_bounce", "One page view, no autocapture and under 10 seconds; null without page views",
     "sessions"},
    {"entry_url", "The first page's URL", "sessions"},
    {"entry_path", "The first page's path", "sessions"},
    {"exit_url", "The last page's URL", "sessions"},
    {"exit_path", "The last page's path", "sessions"},
    {"referrer", "The first referrer's URL, or $direct", "sessions"},
    {"referring_domain", "The first referrer's host, or $direct", "sessions"},
    {"utm_source", "The first campaign source, or empty", "sessions"},
    {"utm_medium", "The first campaign medium, or empty", "sessions"},
    {"utm_campaign", "The first campaign name, or empty", "sessions"},
    {"browser", "The browser's name, or empty", "sessions"},
    {"os", "The operating system's name, or empty", "sessions"},
    {"device_type", "Such as Desktop or Mobile, or empty", "sessions"},
    {"country", "The two-letter country code, or empty", "sessions"},
    {"group_type", "Such as company; segment_group for Segment's group calls", "groups"},
    {"group_key", "Identifies the group within its type", "groups"},
    {"created_at", "The time of the first call that identified the group", "groups"},
    {"updated_at", "The time of the last such call", "groups"},
    {"project", "The project's id", NULL},
    {"uuid", "Identifies the event within its project", NULL},
    {"event_id", "Increases in the order in which events were accepted", NULL},
    {"revision", "0 as captured; each correction increases it", NULL},
    {"received_at", "When the server received the event", NULL},
    {"timestamp", "When the event happened, corrected for the client's clock", NULL},
    {"timestamp_sent", "The event's time as the client stated it", NULL},
    {"sent_at", "When the client sent the request, by its own clock", NULL},
    {"time_note", "How timestamp was derived", NULL},
    {"type", "The kind of call, such as capture, track, identify or page", NULL},
    {"event", "The event's name, such as $pageview", NULL},
    {"distinct_id", "The user or device, as the client identified it", NULL},
    {"anonymous_id", "Segment's anonymousId, the site script's daily ID, or empty", NULL},
    {"session_id", "The client's session, or empty", NULL},
    {"source", "The key's name, or a native request's source", NULL},
    {"message_id", "Segment's messageId, or empty", NULL},
    {"library", "The SDK that sent the event", NULL},
    {"library_version", "The SDK's version", NULL},
    {"properties", "JSON text; read it with JSONExtractString(properties, 'name')", NULL},
    {"context", "JSON text about the device, page and campaign", NULL},
    {"corrected_at", "When the event was last corrected, or null", NULL},
    {"person_id", "The same for all distinct ids of one person", NULL},
    {"is_identified", "Whether an identify or alias call has named the person", NULL},
    {"created_at", "The time of the earliest event that created or changed the person", NULL},
    {"raw", "The event as received, if the other columns do not hold all of it", NULL},
};

static const char schema_sql[] =
    "SELECT table, name, type FROM system.columns WHERE database = 'q' ORDER BY table, position";

static struct slice member(struct slice object, const char *name)
{
    struct slice value;

    return json_member(object, slice_cstr(name), &value) ? value : SLICE("null");
}

static const char *describe(struct slice row)
{
    for (size_t i = 0; i < sizeof descriptions / sizeof *descriptions; i++) {
        if (json_field_is(row, "name", descriptions[i].column) &&
            (descriptions[i].table == NULL || json_field_is(row, "table", descriptions[i].table))) {
            return descriptions[i].text;
        }
    }
    return "";
}

static int query_schema(struct call *call, struct err *e)
{
    return call_query(call, slice_cstr(schema_sql), e);
}

static int send_schema(struct call *call, struct err *e)
{
    struct slice result = buf_slice(&call->scratch), row;
    struct json_iter rows = json_iter_array(member(result, "data"));
    struct buf *out = call->out;

    (void)e;
    jw_array(out, "tables");
    for (bool more = json_next_element(&rows, &row); more;) {
        struct slice table = member(row, "table");

        jw_object(out, NULL);
        jw_raw(out, "name", table);
        jw_array(out, "columns");
        for (; more && slice_eq(member(row, "table"), table);
             more = json_next_element(&rows, &row)) {
            jw_object(out, NULL);
            jw_raw(out, "name", member(row, "name"));
            jw_raw(out, "type", member(row, "type"));
            jw_cstr(out, "description", describe(row));
            jw_end_object(out);
        }
        jw_end_array(out);
        jw_end_object(out);
    }
    jw_end_array(out);
    jw_raw(out, "delivery", member(result, "delivery"));
    return 0;
}

static bool lists_only_names(const struct call *call)
{
    return call_input(call, "names_only")->number != 0;
}

static int query_catalog(struct call *call, struct err *e)
{
    struct buf sql = {0};
    int64_t days = call_input(call, "days")->number;
    /* A day more, because ClickHouse's clock may be behind. */
    int64_t since_s = (int64_t)(os_clock_real_ms() / 1000) - (days + 1) * DAY_S;

    buf_printf(&sql, "%lld AS days, %lld AS skipped, %lld AS wanted, ", (long long)days,
               (long long)call_input(call, "after")->number,
               (long long)call_input(call, "limit")->number);
    statement_put_string(&sql, call_input(call, "search")->text);
    buf_put_cstr(&sql, " AS search,\n");
    sql_expand(&sql, lists_only_names(call) ? "{{catalog of names}}" : "{{catalog}}",
               &(struct sql_scope){discovery_sql,
                                   SQL_VALUES({"properties max", .sql = PROPERTIES_MAX},
                                              {"sample per day", .sql = SAMPLE_PER_DAY}),
                                   &derived_from_json});
    struct slice text = {sql.failed ? NULL : arena_copy(call->arena, buf_slice(&sql)), sql.len};
    buf_free(&sql);
    return text.ptr != NULL ? call_query_since(call, text, since_s, e)
                            : err_set(e, ERR_NO_MEMORY, "out of memory for the query");
}

static int send_catalog(struct call *call, struct err *e)
{
    static const char *const names[] = {"name", "count", "first_seen", "last_seen"};
    struct slice result = buf_slice(&call->scratch), row = SLICE("{}");
    struct json_iter rows = json_iter_array(member(result, "data"));
    int64_t rank = call_input(call, "after")->number;
    bool only_names = lists_only_names(call);
    uint64_t found = 0;

    (void)e;
    jw_raw(call->out, "delivery", member(result, "delivery"));
    jw_array(call->out, "events");
    while (json_next_element(&rows, &row) && call_page_add(call, ++rank)) {
        jw_object(call->out, NULL);
        for (size_t i = 0; i < sizeof names / sizeof *names; i++) {
            jw_raw(call->out, names[i], member(row, names[i]));
        }
        jw_raw(call->out, "properties", only_names ? SLICE("[]") : member(row, "properties"));
        jw_raw(call->out, "group_types", only_names ? SLICE("[]") : member(row, "group_types"));
        if (json_field_is(row, "name", "")) {
            jw_raw(call->out, "type", member(row, "type"));
        }
        jw_end_object(call->out);
        (void)json_u64(member(row, "found"), &found);
    }
    if (found > (uint64_t)call_input(call, "limit")->number) {
        (void)call_page_add(call, ++rank); /* past the limit, so it only marks the page as full */
    }
    call_page_end(call);
    return 0;
}

static const struct field column[] = {FIELD(TEXT, "name", "The column's name"),
                                      FIELD(TEXT, "type", "Its ClickHouse type"),
                                      FIELD(TEXT, "description", "What it holds"),
                                      {0}};
static const struct field view[] = {FIELD(TEXT, "name", "The name to use in FROM"),
                                    FIELD(OBJECTS, "columns", "Its columns", .members = column),
                                    {0}};
static const struct field schema_output[] = {
    FIELD(OBJECTS, "tables", "The views that queries can read", .members = view),
    DELIVERY_FIELD,
    {0}};

static const struct field catalog_input[] = {
    QUERY_FIELD(INT, "days", "How many days to look back, by timestamp", .min = 1, .max = 36500,
                .fallback = "30"),
    QUERY_FIELD(TEXT, "search", "Only names that contain this text, in any case", .max = 1024,
                .optional = true),
    QUERY_FIELD(BOOL, "names_only",
                "Leave properties and group_types empty; they take most of the time",
                .optional = true),
    QUERY_FIELD(INT, "limit", "Maximum number of names", .min = 1, .max = 1000, .fallback = "1000"),
    QUERY_FIELD(ID, "after", "The previous response's next_after", .max = INT32_MAX,
                .optional = true),
    {0}};
static const struct field property[] = {
    FIELD(TEXT, "name", "A top-level key of properties"),
    FIELD(TEXT, "type", "string, number, boolean, object, array, null or mixed"),
    {0}};
static const struct field event[] = {
    FIELD(TEXT, "name", "The event's name"),
    FIELD(TEXT, "type", "If the name is empty, the kind of call, such as page", .optional = true),
    FIELD(INT, "count", "Events in the period"),
    FIELD(TIME, "first_seen", "The earliest of them"),
    FIELD(TIME, "last_seen", "The latest of them"),
    FIELD(OBJECTS, "properties",
          "The " PROPERTIES_MAX " most common in a sample of " SAMPLE_PER_DAY
          " events per day and the newest ones",
          .members = property),
    FIELD(TEXTS, "group_types", "The keys of $groups in that sample. Reports take $groups.TYPE"),
    {0}};
static const struct field catalog_output[] = {
    FIELD(OBJECTS, "events", "The most frequent names first", .members = event),
    NEXT_AFTER_FIELD(ID),
    DELIVERY_FIELD,
    {0}};

const struct operation discovery_operations[] = {
    // clang-format off
    {.id = "get-schema", .summary = "List the views and columns that queries can read",
     .method = HTTP_GET, .path = PROJECT_PATH "/schema", .status = 200, .command = "schema",
     .access = ACCESS_PROJECT, .scopes = SCOPE_QUERY_READ, .effect = EFFECT_READ,
     .output = schema_output, .prepare = query_schema, .reply = send_schema},
    {.id = "get-catalog", .summary = "List a project's recent event names and properties",
     .method = HTTP_GET, .path = PROJECT_PATH "/catalog", .status = 200, .command = "catalog",
     .access = ACCESS_PROJECT, .scopes = SCOPE_QUERY_READ, .effect = EFFECT_READ,
     .input = catalog_input, .output = catalog_output,
     .prepare = query_catalog, .reply = send_catalog},
    // clang-format on
    {0}};
