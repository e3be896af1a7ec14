/* The traffic report. traffic.sql has its statement. */
#include "api/operations/analysis.h"

#include "events/schema/derived.h"

SQL_FILE(traffic_sql, "src/api/operations/traffic.sql");

#define INTERVALS_MAX 1000
#define COST          4 /* times that of a trend */

/* X(filter, list, SQL on the columns of `origins`, what it is). Lists are added at the end. */
#define FIRST_ORIGINS(X)                                                                     \
    X("referrer", "referrers", "{{origin's owner}}", "referring host, or its owner's name,") \
    X("source", "sources", "utm_source", "utm_source")                                       \
    X("medium", "mediums", "utm_medium", "utm_medium")                                       \
    X("campaign", "campaigns", "utm_campaign", "utm_campaign")                               \
    X("country", "countries", "country", "$geoip_country_code")                              \
    X("device", "devices", "device_type", "$device_type")                                    \
    X("browser", "browsers", "browser", "$browser")
#define LATER_ORIGINS(X)                      \
    X("os", "operating_systems", "os", "$os") \
    X("channel", "channels", "{{channel}}",   \
      "channel (direct, search, social, email, paid, ai or other)")
#define ORIGINS(X) FIRST_ORIGINS(X) LATER_ORIGINS(X)

#define FILTER_NAME_TEXT(filter, list, sql, ...) filter ", "
#define FILTER_ROW(filter, list, sql, ...)       {filter, sql, ON_ORIGIN},
#define LIST_ROW(filter, list, sql, ...)         "\n        ('" list "', " sql ", 0),"

#define FILTER_NAMES "page, " ORIGINS(FILTER_NAME_TEXT) "host, entry_page, exit_page, event"

/* ON_ENDS tests a whole session, and ON_END_PART finds the parts that could make it pass. */
enum condition { ON_ORIGIN, ON_PAGE, ON_HOST, ON_EVENT, ON_ENDS, ON_END_PART, CONDITION_COUNT };

static const struct traffic_filter {
    const char *name, *subject;
    enum condition condition;
} traffic_filters[] = {{"page", "page", ON_PAGE},
                       {"host", "site", ON_HOST},
                       {"event", "name", ON_EVENT},
                       {"entry_page", "entry_path", ON_ENDS},
                       {"entry_page", "first_page", ON_END_PART},
                       {"exit_page", "exit_path", ON_ENDS},
                       {"exit_page", "last_page", ON_END_PART},
                       ORIGINS(FILTER_ROW){0}};

struct conditions {
    struct buf on[CONDITION_COUNT];
    bool without_event;
};

/* A referrer is a name from the list, or a host. */
static int add_condition(struct call *call, struct conditions *c, const struct traffic_filter *t,
                         struct slice test, struct err *e)
{
    struct buf *sql = &c->on[t->condition], subject = {0};

    sql_expand(&subject, t->subject, &derived_from_json);
    buf_put_char(&subject, '\0');
    struct filter f = {.subject = subject.failed ? "" : subject.ptr,
                       .other = strcmp(t->name, "referrer") == 0 ? "origin" : NULL,
                       .mode = t->condition == ON_EVENT ? FILTER_ONE : FILTER_ALL};
    if (t->condition == ON_HOST) {
        f.kind = FILTER_HOST;
    } else if (strcmp(t->name, "channel") == 0) {
        f.kind = FILTER_CHANNEL;
    }
    if (sql->len != 0) {
        buf_put_cstr(sql, t->condition == ON_END_PART ? " OR " : " AND ");
    }
    sql->failed |= subject.failed;
    int r = filter_put(call, sql, &f, test, e);
    c->without_event |= t->condition == ON_EVENT && f.negated;
    buf_free(&subject);
    return r;
}

static int read_filters(struct call *call, struct conditions *c, struct err *e)
{
    const struct input *filters = call_input(call, "filters");
    struct json_iter members = json_iter_object(filters->given ? filters->text : SLICE("{}"));

    for (struct slice name, test; json_next_member(&members, &name, &test);) {
        bool known = false;

        for (const struct traffic_filter *t = traffic_filters; t->name != NULL; t++) {
            bool named = json_string_is(name, slice_cstr(t->name));

            if (named && add_condition(call, c, t, test, e) != 0) {
                return e->code;
            }
            known |= named;
        }
        if (!known) {
            return err_set(e, ERR_INVALID_REQUEST, "filters can have only " FILTER_NAMES);
        }
    }
    return 0;
}

static const struct buf *if_given(const struct conditions *c, enum condition which)
{
    return c->on[which].len != 0 ? &c->on[which] : NULL;
}

/* The condition that leaves the fewest candidates, as far as one can tell. */
static const char *candidate_condition(const struct conditions *c)
{
    if (if_given(c, ON_ORIGIN) != NULL) {
        return "viewed AND {{origin is kept}}";
    }
    return if_given(c, ON_ENDS) != NULL ? "({{end of a part is kept}})"
                                        : "viewed * {{views of a part}}{{on the host}} > 0";
}

static int write_statement(struct call *call, const struct conditions *c, bool in_memory,
                           struct err *e)
{
    struct query_report *report = &((struct analysis *)call->state)->report;
    bool by_page = if_given(c, ON_PAGE) != NULL, by_host = if_given(c, ON_HOST) != NULL;
    bool by_ends = if_given(c, ON_ENDS) != NULL, by_event = if_given(c, ON_EVENT) != NULL;
    bool by_session = by_ends || if_given(c, ON_ORIGIN) != NULL;
    bool by_view = by_session || by_page || by_host;
    struct buf kept = {0};
    const struct sql_value *filters =
        SQL_VALUES({"page is kept", .text = &c->on[ON_PAGE]},
                   {"views of a part",
                    .sql = by_page ? "arrayCount(page -> {{page is kept}}, pages)" : "part_size"},
                   {"host matches", .text = &c->on[ON_HOST]},
                   {"on the host", .sql = by_host ? " * {{host matches}}" : ""},
                   {"origin is kept", "1", if_given(c, ON_ORIGIN)},
                   {"ends are kept", "1", if_given(c, ON_ENDS)},
                   {"end of a part is kept", .text = &c->on[ON_END_PART]},
                   {"may be kept", .sql = candidate_condition(c)}, {"rows", .sql = "candidates"},
                   {"times of rows", .sql = "{{times of all parts}}"},
                   {"part matters", .sql = by_ends ? "1" : "viewed"});
    const struct sql_value *values = SQL_VALUES(
        filters[0], filters[1], filters[2], filters[3], {"name is kept", .text = &c->on[ON_EVENT]},
        {"session filter", .text = &kept},
        {"event filter", .sql = by_event && !in_memory ? "{{senders as a scalar}}" : ""},
        {"senders", .sql = in_memory ? "{{kept senders}}" : "SELECT arrayJoin(senders)"},
        {"is or is not", .sql = c->without_event ? "NOT IN" : "IN"},
        {"kept marks", .sql = in_memory ? "arrayJoin(marks) FROM kept" : "arrayJoin(kept.1)"},
        {"kept persons", .sql = in_memory ? "who FROM kept" : "arrayJoin(kept.2)"},
        {"and the page is kept", .sql = by_page ? " AND (NOT viewed OR {{page is kept}})" : ""},
        {"if the session is kept", .sql = by_session ? "{{in a kept session}}" : ""},
        {"and a session is kept", .sql = by_view ? "{{with a kept session}}" : ""},
        {"and the event was sent", .sql = by_event ? "{{with the kept event}}" : ""},
        {"list entries", .sql = ORIGINS(LIST_ROW) " ('', '', 0)"});

    if (by_view) {
        analysis_expand(call, &kept, traffic_sql,
                        in_memory ? "{{sessions in memory}}" : "{{sessions as a scalar}}", filters);
    }
    int r = analysis_write(call, traffic_sql, "{{traffic}}", values,
                           in_memory ? &report->in_memory : &report->on_parts, e);

    r = r != 0 ? r
               : analysis_write(call, traffic_sql, "{{kept parts}} {{columns}} {{origin is kept}}",
                                filters, &report->columns, e);
    report->matches = SLICE("part_size");
    report->cost = COST;
    buf_free(&kept);
    return r;
}

static int query_traffic(struct call *call, struct err *e)
{
    struct conditions c = {0};
    int r = read_filters(call, &c, e);

    r = r != 0 ? r : analysis_begin(call, INTERVALS_MAX, 2, e);
    r = r != 0 ? r : write_statement(call, &c, false, e);
    r = r != 0 ? r : write_statement(call, &c, true, e);
    for (size_t i = 0; i < CONDITION_COUNT; i++) {
        buf_free(&c.on[i]);
    }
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
#define RATE_COLUMNS  "bounce_rate", "session_seconds"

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

static bool is_filtered(const struct call *call, const char *name)
{
    return call_input(call, name)->given && !slice_eq(call_input(call, name)->text, SLICE("{}"));
}

static void put_hint(struct call *call, struct slice current)
{
    struct slice events;
    bool empty =
        json_member(current, SLICE("event_count"), &events) && slice_eq(events, SLICE("0"));

    jw_cstr(call->out, "hint",
            empty && (is_filtered(call, "filters") || is_filtered(call, "person_filters"))
                ? "nothing matches the filters in this period; values must be exactly as the "
                  "report without them lists them"
                : NULL);
}

/* A row's `list` is the name of its field in the output. A period's first row has its totals. */
static int send_traffic(struct call *call, struct err *e)
{
    const struct field *field = call->op->output;
    struct slice current = SLICE("{}");

    for (; field->members != NULL; field++) {
        struct json_iter rows = analysis_rows(call);
        struct slice row;

        if (field->type == FIELD_OBJECTS) {
            put_list(call->out, field, rows, field->name, COLUMNS("value", "visitors", "amount"));
        } else if (next_row(&rows, field->name, &row)) {
            jw_object(call->out, field->name);
            const struct field *series =
                put_columns(call->out, field->members, row,
                            COLUMNS("first_date", "last_date", "counted_until", COUNT_COLUMNS));
            put_list(call->out, series, rows, field->name,
                     COLUMNS("value", COUNT_COLUMNS, RATE_COLUMNS));
            (void)put_columns(call->out, series + 1, row, COLUMNS(RATE_COLUMNS));
            current = field == call->op->output ? row : current;
            jw_end_object(call->out);
        } else {
            return err_set(e, ERR_ENGINE_UNAVAILABLE, "ClickHouse returned no totals");
        }
    }
    (void)put_columns(call->out, field, current, COLUMNS("live_visitors"));
    put_hint(call, current);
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
#define RATE_FIELDS                                                                              \
    FIELD(NUMBER, "bounce_rate", "The share of sessions with one view, no click and under ten "  \
          "seconds, from 0 to 1", .nullable = true),                                             \
    FIELD(NUMBER, "session_seconds", "The mean length of a session", .nullable = true)
#define LIST_FIELD(name, help) FIELD(OBJECTS, name, help, .members = entry)
#define ORIGIN_FIELD(filter, list, column, what) \
    LIST_FIELD(list, "By the " what " of each session's first view"),

static const struct field point[] = {
    FIELD(TEXT, "start", "The interval's first day, or for an hour its local time"), COUNT_FIELDS,
    RATE_FIELDS, {0}};
static const struct field period[] = {
    FIELD(TEXT, "from", "The first day"), FIELD(TEXT, "to", "The last day"),
    FIELD(TEXT, "until", "While the period is running, the one before is counted only up to this "
          "local time", .nullable = true), COUNT_FIELDS,
    FIELD(OBJECTS, "series", "Every interval", .members = point), RATE_FIELDS, {0}};
static const struct field entry[] = {
    FIELD(TEXT, "value", "Can be passed as a filter, also if it was shortened"),
    FIELD(INT, "visitors", "Persons"),
    FIELD(INT, "count", "Views, events, or for entry and exit pages sessions"), {0}};

const struct operation traffic_operations[] = {
    {.id = "get-traffic", .summary = "Show visitors, views, sessions and their top lists",
     .method = HTTP_POST, .path = PROJECT_PATH "/traffic", .status = 200,
     .command = "analyze traffic",
     .access = ACCESS_PROJECT, .scopes = SCOPE_QUERY_READ | SCOPE_REPORTS_READ,
     .effect = EFFECT_READ,
     .input = FIELDS(PERIOD_FIELDS, INTERVAL_FIELD,
                     FIELD(OBJECT, "filters", "Any of " FILTER_NAMES ", as listed: "
                           "{\"country\":\"DE\"}. " FILTER_FORMS, .optional = true),
                     TOP_FIELD("Maximum rows of each list"), EXACT_FIELD, PERSON_FILTERS_FIELD),
     .output = FIELDS(FIELD(OBJECT, "current", "The period", .members = period),
                      FIELD(OBJECT, "previous", "As many days before it", .members = period),
                      LIST_FIELD("pages", "By path, most visitors first"),
                      FIRST_ORIGINS(ORIGIN_FIELD)
                      LIST_FIELD("events", "Events other than views, by name"),
                      LATER_ORIGINS(ORIGIN_FIELD) LIST_FIELD("hosts", "By the host of each view"),
                      LIST_FIELD("entry_pages", "By each session's first page"),
                      LIST_FIELD("exit_pages", "By each session's last page"),
                      FIELD(INT, "live_visitors", "Visitors of the last five minutes, if the "
                            "period is running", .nullable = true),
                      FIELD(TEXT, "hint", "Set if the filters match nothing", .nullable = true),
                      STATEMENT_FIELDS),
     .state_size = sizeof(struct analysis), .prepare = query_traffic, .reply = send_traffic},
    {0}};
// clang-format on
