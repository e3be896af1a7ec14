/* The traffic report. traffic.sql has its statement. */
#include "api/operations/analysis.h"

#include "events/schema/derived.h"

SQL_FILE(traffic_sql, "src/api/operations/traffic.sql");

#define INTERVALS_MAX 1000
#define COST          3 /* times that of a trend */

/* X(filter, list, SQL on the columns of `origins`, what it is) */
#define ORIGINS(X)                                                                           \
    X("referrer", "referrers", "{{origin's owner}}", "referring host, or its owner's name,") \
    X("source", "sources", "utm_source", "utm_source")                                       \
    X("medium", "mediums", "utm_medium", "utm_medium")                                       \
    X("campaign", "campaigns", "utm_campaign", "utm_campaign")                               \
    X("country", "countries", "country", "$geoip_country_code")                              \
    X("device", "devices", "device_type", "$device_type")                                    \
    X("browser", "browsers", "browser", "$browser")

#define FILTER_NAME(filter, list, sql, ...) filter,
#define FILTER_TEXT(filter, list, sql, ...) filter ", "
#define FILTERED(filter, list, sql, ...)    sql,
#define LIST_ROW(filter, list, sql, ...)    "\n      ('" list "', " sql ", 0),"
#define FILTER_NAMES                        "page, " ORIGINS(FILTER_TEXT) "event"

static const char *const filter_names[] = {"page", ORIGINS(FILTER_NAME) "event"};
enum {
    FILTER_PAGE,
    FILTER_REFERRER,
    FILTER_EVENT = sizeof filter_names / sizeof *filter_names - 1,
    FILTER_COUNT
};

/* A filter that is not given keeps a null pointer. */
static int read_filters(struct call *call, struct slice *values, struct err *e)
{
    const struct input *filters = call_input(call, "filters");
    struct json_iter members = json_iter_object(filters->given ? filters->text : SLICE("{}"));

    for (struct slice name, value; json_next_member(&members, &name, &value);) {
        size_t i = 0;

        if (analysis_read_filter(call, &name, &value, e) != 0) {
            return e->code;
        }
        while (i < FILTER_COUNT && !slice_eq(name, slice_cstr(filter_names[i]))) {
            i++;
        }
        if (i == FILTER_COUNT) {
            return err_set(e, ERR_INVALID_REQUEST, "filters can have only " FILTER_NAMES);
        }
        values[i] = value;
    }
    return 0;
}

static void put_equals(struct buf *sql, const char *column, struct slice value)
{
    struct buf subject = {0};

    sql_expand(&subject, column, &derived_from_json);
    analysis_put_equals(sql, buf_slice(&subject), value);
    sql->failed |= subject.failed;
    buf_free(&subject);
}

/* A referrer is a name from the list, or a host. */
static void put_origin_filters(struct buf *sql, const struct slice *filters)
{
    static const char *const columns[] = {"", ORIGINS(FILTERED)};

    for (size_t i = FILTER_REFERRER; i < FILTER_EVENT; i++) {
        if (filters[i].ptr == NULL) {
            continue;
        }
        buf_put_cstr(sql, sql->len != 0 ? " AND (" : "(");
        put_equals(sql, columns[i], filters[i]);
        if (i == FILTER_REFERRER) {
            buf_put_cstr(sql, " OR ");
            put_equals(sql, "origin", filters[i]);
        }
        buf_put_char(sql, ')');
    }
}

struct conditions {
    struct buf origins, page, name;
};

static int write_statement(struct call *call, const struct conditions *c, bool in_memory,
                           struct err *e)
{
    struct query_report *report = &((struct analysis *)call->state)->report;
    bool by_page = c->page.len != 0, by_view = by_page || c->origins.len != 0;
    bool by_event = c->name.len != 0;
    const struct sql_value *filters = SQL_VALUES(
        {"page is kept", .text = &c->page},
        {"views of a part",
         .sql = by_page ? "arrayCount(page -> {{page is kept}}, pages)" : "part_size"},
        {"origin is kept", "1", c->origins.len != 0 ? &c->origins : NULL},
        {"may be kept", "{{views of a part}} > 0", c->origins.len != 0 ? &c->origins : NULL},
        {"rows", .sql = "candidates"}, {"may pause", .sql = "timed OR viewed"});
    struct buf kept = {0};

    if (by_view) {
        sql_expand(&kept, in_memory ? "{{sessions in memory}}" : "{{sessions as a scalar}}",
                   &(struct sql_scope){traffic_sql, filters, &analysis_scope});
    }
    const struct sql_value *values = SQL_VALUES(
        filters[0], filters[1], {"name is kept", .text = &c->name},
        {"session filter", .text = &kept},
        {"event filter", .sql = by_event && !in_memory ? "{{senders as a scalar}}" : ""},
        {"senders", .sql = in_memory ? "{{kept senders}}" : "SELECT arrayJoin(senders)"},
        {"kept marks", .sql = in_memory ? "arrayJoin(marks) FROM kept" : "arrayJoin(kept.1)"},
        {"kept persons", .sql = in_memory ? "who FROM kept" : "arrayJoin(kept.2)"},
        {"and the page is kept", .sql = by_page ? " AND (NOT viewed OR {{page is kept}})" : ""},
        {"if the session is kept", .sql = c->origins.len != 0 ? "{{in a kept session}}" : ""},
        {"and a session is kept", .sql = by_view ? "{{with a kept session}}" : ""},
        {"and the event was sent", .sql = by_event ? "{{with the kept event}}" : ""},
        {"kept rows with sessions",
         .sql = by_view || by_event ? "{{rows with pauses}}" : "{{rows with sessions}}"},
        {"may pause", .sql = by_view || by_event ? "timed OR viewed" : "timed"},
        {"list entries", .sql = ORIGINS(LIST_ROW) " ('', '', 0)"});
    int r = analysis_write(call, traffic_sql, "{{traffic}}", values,
                           in_memory ? &report->in_memory : &report->on_parts, e);

    r = r != 0 ? r
               : analysis_write(call, traffic_sql, "{{columns}} {{origin is kept}}", filters,
                                &report->columns, e);
    report->matches = SLICE("part_size");
    report->cost = COST;
    buf_free(&kept);
    return r;
}

static int query_traffic(struct call *call, struct err *e)
{
    struct slice filters[FILTER_COUNT] = {{0}};
    struct conditions c = {0};
    int r = read_filters(call, filters, e);

    r = r != 0 ? r : analysis_begin(call, INTERVALS_MAX, 2, e);
    if (r != 0) {
        return r;
    }
    put_origin_filters(&c.origins, filters);
    if (filters[FILTER_PAGE].ptr != NULL) {
        analysis_put_equals(&c.page, SLICE("page"), filters[FILTER_PAGE]);
    }
    if (filters[FILTER_EVENT].ptr != NULL) {
        analysis_put_equals(&c.name, SLICE("name"), filters[FILTER_EVENT]);
    }
    r = c.origins.failed || c.page.failed || c.name.failed
            ? err_set(e, ERR_NO_MEMORY, "out of memory for the query")
            : write_statement(call, &c, false, e);
    r = r != 0 ? r : write_statement(call, &c, true, e);
    buf_free(&c.origins);
    buf_free(&c.page);
    buf_free(&c.name);
    return r != 0 ? r : analysis_run(call, e);
}

static bool next_row(struct json_iter *rows, const char *list, struct slice *row)
{
    struct slice name;

    while (json_next_element(rows, row)) {
        if (json_member(*row, SLICE("list"), &name) && name.len >= 2 &&
            slice_eq(slice_of(name.ptr + 1, name.len - 2), slice_cstr(list))) {
            return true;
        }
    }
    return false;
}

#define COLUMNS(...)  ((const char *const[]){__VA_ARGS__, NULL})
#define COUNT_COLUMNS "visitors", "amount", "session_count", "person_count", "event_count"

/* Writes these columns under the names of the first members, and returns the next member. */
static const struct field *put_columns(struct buf *out, const struct field *member,
                                       struct slice row, const char *const *columns)
{
    for (; *columns != NULL; columns++, member++) {
        struct slice value;

        jw_raw(out, member->name,
               json_member(row, slice_cstr(*columns), &value) ? value : SLICE("null"));
    }
    return member;
}

static void put_list(struct buf *out, const struct field *field, struct json_iter rows,
                     const char *list, const char *const *columns)
{
    jw_array(out, field->name);
    for (struct slice row; next_row(&rows, list, &row);) {
        jw_object(out, NULL);
        (void)put_columns(out, field->members, row, columns);
        jw_end_object(out);
    }
    jw_end_array(out);
}

/* A row's `list` is the name of its field in the output. A period's first row has its totals. */
static int send_traffic(struct call *call, struct err *e)
{
    for (const struct field *field = call->op->output; field->members != NULL; field++) {
        struct json_iter rows = analysis_rows(call);
        struct slice row;

        if (field->type == FIELD_OBJECTS) {
            put_list(call->out, field, rows, field->name, COLUMNS("value", "visitors", "amount"));
        } else if (next_row(&rows, field->name, &row)) {
            jw_object(call->out, field->name);
            const struct field *series =
                put_columns(call->out, field->members, row,
                            COLUMNS("first_date", "last_date", "counted_until", COUNT_COLUMNS));
            put_list(call->out, series, rows, field->name, COLUMNS("value", COUNT_COLUMNS));
            jw_end_object(call->out);
        } else {
            return err_set(e, ERR_ENGINE_UNAVAILABLE, "ClickHouse returned no totals");
        }
    }
    analysis_put_statement(call);
    return 0;
}

// clang-format off
#define COUNT_FIELDS                                                 \
    FIELD(INT, "visitors", "Persons with a page or screen view"),    \
    FIELD(INT, "views", "Page and screen views"),                    \
    FIELD(INT, "sessions", "Sessions, counted at their first view"), \
    FIELD(INT, "persons", "Persons with any event"),                 \
    FIELD(INT, "events", "All events, including views")
#define LIST_FIELD(name, help) FIELD(OBJECTS, name, help, .members = entry)
#define ORIGIN_FIELD(filter, list, column, what) \
    LIST_FIELD(list, "By the " what " of each session's first view"),

static const struct field point[] = {
    FIELD(TEXT, "start", "The interval's first day, or for an hour its local time"), COUNT_FIELDS,
    {0}};
static const struct field period[] = {
    FIELD(TEXT, "from", "The first day"), FIELD(TEXT, "to", "The last day"),
    FIELD(TEXT, "until", "While the period is running, the one before is counted only up to this "
          "local time", .nullable = true), COUNT_FIELDS,
    FIELD(OBJECTS, "series", "Every interval", .members = point), {0}};
static const struct field entry[] = {
    FIELD(TEXT, "value", "Can be passed as a filter, also if it was shortened"),
    FIELD(INT, "visitors", "Persons"),
    FIELD(INT, "count", "Views, or in the list events, events"), {0}};

const struct operation traffic_operations[] = {
    {.id = "get-traffic", .summary = "Show visitors, views, sessions and their top lists",
     .method = HTTP_POST, .path = PROJECT_PATH "/traffic", .status = 200,
     .command = "analyze traffic",
     .access = ACCESS_PROJECT, .scopes = SCOPE_QUERY_READ, .effect = EFFECT_READ,
     .input = FIELDS(PERIOD_FIELDS, INTERVAL_FIELD,
                     FIELD(OBJECT, "filters", "A value for any of " FILTER_NAMES
                           ", exactly as listed: {\"country\":\"DE\"}", .optional = true),
                     TOP_FIELD("Maximum rows of each list"), EXACT_FIELD),
     .output = FIELDS(FIELD(OBJECT, "current", "The period", .members = period),
                      FIELD(OBJECT, "previous", "As many days before it", .members = period),
                      LIST_FIELD("pages", "By path, most visitors first"), ORIGINS(ORIGIN_FIELD)
                      LIST_FIELD("events", "Events other than views, by name"), STATEMENT_FIELDS),
     .state_size = sizeof(struct analysis), .prepare = query_traffic, .reply = send_traffic},
    {0}};
// clang-format on
