/* Trends, funnels and retention, by person. analyses.sql has their statements.
 *
 * Each is written for the events and, if the session table has all the properties that it names,
 * again for that table. */
#include "api/operations/analysis.h"

#include <stdio.h>

#include "events/clickhouse/statement.h"
#include "events/schema/derived.h"
#include "events/schema/sql.h"

SQL_FILE(analyses_sql, "src/api/operations/analyses.sql");

#define STEPS_MAX               10
#define TREND_INTERVALS_MAX     1000
#define RETENTION_INTERVALS_MAX 100

enum source { SOURCE_EVENTS, SOURCE_EVENTS_OF_PARTS, SOURCE_PARTS };

struct writer {
    struct call *call;
    enum source source;
    bool needs_events, needs_each_event, needs_paths; /* what the properties so far need */
    struct buf value, conditions;
    struct buf matches; /* the events of a part that have one of the names */
};

/* How the events and the session table give these properties. */
static const struct {
    const char *key, *on_events, *column;
} usual_properties[] = {
    {"$current_url", "{{$current_url or context}}", NULL},
    {"$referrer", "{{$referrer or context}}", NULL},
    {"$pathname", "{{$pathname or context}}", "pathname"},
    {"$host", "{{$host}}", "host"},
    {"$referring_domain", "{{$referring_domain or context}}", "referring_domain"},
    {"$browser", "{{$browser}}", "browser"},
    {"$os", "{{$os or context}}", "os"},
    {"$device_type", "{{$device_type or context}}", "device_type"},
    {"$geoip_country_code", "{{$geoip_country_code}}", "country"},
    {"utm_source", "{{utm_source or context}}", "utm_source"},
    {"utm_medium", "{{utm_medium or context}}", "utm_medium"},
    {"utm_campaign", "{{utm_campaign or context}}", "utm_campaign"}};

static void put_property(struct writer *w, struct buf *sql, struct slice key)
{
    size_t i = 0, count = sizeof usual_properties / sizeof *usual_properties;

    while (i < count && !slice_eq(key, slice_cstr(usual_properties[i].key))) {
        i++;
    }
    w->needs_events |= i == count || usual_properties[i].column == NULL;
    w->needs_paths |= slice_eq(key, SLICE("$pathname"));
    if (i == count) {
        buf_put_cstr(sql, "JSONExtractString(properties, ");
        sql_put_string(sql, key);
        buf_put_char(sql, ')');
    } else if (w->source == SOURCE_EVENTS) {
        sql_expand(sql, usual_properties[i].on_events, &derived_from_json);
    } else {
        buf_put_cstr(sql, usual_properties[i].column);
    }
}

/* Names are those of the catalog, and PostHog's names of views also match Segment's calls. Without
 * a name, all events match. */
static void put_name(struct buf *sql, enum source source, struct slice name)
{
    const char *all = source == SOURCE_PARTS ? "part_size" : "1";

    if (name.ptr == NULL) {
        buf_put_cstr(sql, all);
        return;
    }
    if (slice_eq(name, SLICE("$pageview")) || slice_eq(name, SLICE("$screen"))) {
        buf_printf(sql, "if(type = '%s', %s, ", name.ptr[1] == 'p' ? "page" : "screen", all);
    } else {
        buf_put_char(sql, '(');
    }
    if (source == SOURCE_PARTS) {
        buf_put_cstr(sql, "countEqual(names, ");
    } else {
        sql_expand(sql, source == SOURCE_EVENTS ? "equals({{event name}}, " : "equals(name, ",
                   &derived_from_json);
    }
    statement_put_string(sql, name);
    buf_put_cstr(sql, "))");
}

static void put_event(struct writer *w, struct slice name)
{
    put_name(&w->conditions, w->source, name);
    buf_put_cstr(&w->matches, w->matches.len != 0 ? " + " : "");
    put_name(&w->matches, SOURCE_PARTS, name);
}

static struct slice optional_text(const struct call *call, const char *name)
{
    const struct input *input = call_input(call, name);

    return input->given ? input->text : (struct slice){0};
}

/* Extends a condition. `filters` is a JSON object, or empty. */
static int put_filters(struct writer *w, struct slice filters, struct err *e)
{
    struct json_iter members = json_iter_object(filters.len != 0 ? filters : SLICE("{}"));

    for (struct slice name, value; json_next_member(&members, &name, &value);) {
        struct buf property = {0};

        if (analysis_read_filter(w->call, &name, &value, e) != 0) {
            return e->code;
        }
        put_property(w, &property, name);
        buf_put_cstr(&w->conditions, w->source == SOURCE_PARTS ? " * " : " AND ");
        analysis_put_equals(&w->conditions, buf_slice(&property), value);
        w->conditions.failed |= property.failed;
        buf_free(&property);
    }
    return 0;
}

/* `names` are those that w->conditions defines, and a row is needed if `any` holds. */
static int write_statement(struct writer *w, const char *report, const char *names, const char *any,
                           const struct sql_value more[3], struct err *e)
{
    static const char *const sources[] = {"{{matched events}}", "{{matched events of parts}}",
                                          "{{matched parts}}"};
    struct query_report *out = &((struct analysis *)w->call->state)->report;

    return analysis_write(
        w->call, analyses_sql, "{{source}}\n{{report}}",
        SQL_VALUES({"source", .sql = sources[w->source]}, {"report", .sql = report},
                   {"value", .text = &w->value}, {"conditions", .text = &w->conditions},
                   {"condition names", .sql = names}, {"any condition", .sql = any},
                   {"broken down", .sql = call_input(w->call, "breakdown")->given ? "1" : "0"},
                   {"and paths", .sql = w->needs_paths ? ", pathnames AS pathname" : ""}, more[0],
                   more[1], more[2]),
        w->source == SOURCE_EVENTS ? &out->on_events : &out->on_parts, e);
}

static int write_trend(struct writer *w, struct err *e)
{
    bool many = call_input(w->call, "breakdown")->given && w->source != SOURCE_PARTS;

    put_event(w, optional_text(w->call, "event"));
    int r = put_filters(w, call_input(w->call, "filters")->text, e);
    buf_put_cstr(&w->conditions, " AS hits");
    const struct sql_value more[3] = {
        {"counts", .sql = many ? "{{counts of the top values}}" : "{{counts of all values}}"}};
    return r != 0 ? r : write_statement(w, "{{trend}}", "hits", "hits > 0", more, e);
}

static int write_funnel(struct writer *w, struct err *e)
{
    const struct input *step_filters = call_input(w->call, "step_filters");
    struct json_iter steps = json_iter_array(call_input(w->call, "steps")->text);
    struct json_iter filters =
        json_iter_array(step_filters->given ? step_filters->text : SLICE("[]"));
    struct buf names = {0}, tests = {0};
    struct slice name, filter;
    char window[24];
    int r = 0;

    w->needs_each_event = true;
    for (unsigned i = 0; r == 0 && json_next_element(&steps, &name); i++) {
        r = call_unescape(w->call, name, &name, e);
        buf_put_cstr(&names, i == 0 ? "" : ", ");
        statement_put_string(&names, name);
        buf_printf(&tests, "%ss = %u", i == 0 ? "" : ", ", i);
        buf_printf(&w->conditions, "%s%u * (", i == 0 ? "toUInt16(" : ")\n      + ", 1u << i);
        put_event(w, name);
        if (r == 0 && i == 0) {
            r = put_filters(w, call_input(w->call, "filters")->text, e);
        }
        if (r == 0 && json_next_element(&filters, &filter)) {
            r = put_filters(w, filter, e);
        }
    }
    buf_put_cstr(&w->conditions, ")) AS steps");
    (void)snprintf(window, sizeof window, "%lld",
                   (long long)call_input(w->call, "window_seconds")->number);
    const struct sql_value more[3] = {
        {"step names", .text = &names}, {"step tests", .text = &tests}, {"window", .sql = window}};
    r = r != 0 ? r : write_statement(w, "{{funnel}}", "steps", "steps > 0", more, e);
    buf_free(&names);
    buf_free(&tests);
    return r;
}

static int write_retention(struct writer *w, struct err *e)
{
    bool broken_down = call_input(w->call, "breakdown")->given;
    struct slice first = optional_text(w->call, "event");
    struct slice again = optional_text(w->call, "return_event");

    w->needs_each_event |= broken_down;
    put_event(w, first);
    int r = put_filters(w, call_input(w->call, "filters")->text, e);
    buf_put_cstr(&w->conditions, " AS started,\n      ");
    put_event(w, again.ptr != NULL ? again : first);
    buf_put_cstr(&w->conditions, " AS came_back");
    const struct sql_value more[3] = {{broken_down ? NULL : "first value", .sql = "''"}};
    return r != 0 ? r
                  : write_statement(w, "{{retention}}", "started, came_back",
                                    "started > 0 OR came_back > 0", more, e);
}

typedef int write_fn(struct writer *w, struct err *e);

static int write_for_source(struct writer *w, write_fn *writer, struct err *e)
{
    const struct input *breakdown = call_input(w->call, "breakdown");
    struct query_report *report = &((struct analysis *)w->call->state)->report;

    if (breakdown->given) {
        put_property(w, &w->value, breakdown->text);
    } else {
        buf_put_cstr(&w->value, "''");
    }
    int r = writer(w, e);
    if (r == 0 && w->source == SOURCE_EVENTS && !w->matches.failed) {
        const char *copy = arena_copy(w->call->arena, buf_slice(&w->matches));

        report->matches = slice_of(copy, copy != NULL ? w->matches.len : 0);
    }
    buf_free(&w->value);
    buf_free(&w->conditions);
    buf_free(&w->matches);
    return r;
}

static int query_with(struct call *call, write_fn *writer, int64_t intervals_max, struct err *e)
{
    struct query_report *report = &((struct analysis *)call->state)->report;
    struct writer w = {.call = call, .source = SOURCE_EVENTS};
    int r = analysis_begin(call, intervals_max, 1, e);

    r = r != 0 ? r : write_for_source(&w, writer, e);
    if (r == 0 && !w.needs_events) {
        w.source = w.needs_each_event || w.needs_paths ? SOURCE_EVENTS_OF_PARTS : SOURCE_PARTS;
        r = write_for_source(&w, writer, e);
        report->columns = report->on_parts;
    }
    return r != 0 ? r : analysis_run(call, e);
}

static int query_trend(struct call *call, struct err *e)
{
    return query_with(call, write_trend, TREND_INTERVALS_MAX, e);
}

static int query_funnel(struct call *call, struct err *e)
{
    const struct input *steps = call_input(call, "steps"),
                       *filters = call_input(call, "step_filters");

    if (steps->number < 2) {
        return err_set(e, ERR_INVALID_REQUEST, "steps must have 2 to %d event names", STEPS_MAX);
    }
    if (filters->given && filters->number != steps->number) {
        return err_set(e, ERR_INVALID_REQUEST,
                       "step_filters must have one object for each step; use {} for no filter");
    }
    return query_with(call, write_funnel, 0, e);
}

static int query_retention(struct call *call, struct err *e)
{
    return query_with(call, write_retention, RETENTION_INTERVALS_MAX, e);
}

static bool is_null(struct slice row, const char *column)
{
    struct slice value;

    return json_member(row, slice_cstr(column), &value) && json_type_of(value) == JSON_NULL;
}

/* The members take the columns in order, without the `skipped` ones after the first. */
static void put_row(struct call *call, const struct field *member, struct slice row, int skipped)
{
    struct json_iter columns = json_iter_object(row);
    bool broken_down = call_input(call, "breakdown")->given;
    struct slice name, value;

    jw_object(call->out, NULL);
    for (int i = 0; member->name != NULL && json_next_member(&columns, &name, &value); i++) {
        if (i == 0 || i > skipped) {
            jw_raw(call->out, member->name,
                   member->nullable && !broken_down ? SLICE("null") : value);
            member++;
        }
    }
    jw_end_object(call->out);
}

/* True if the column holds a count above zero, or an array with one. */
static bool counts_anyone(struct slice row, const char *column)
{
    struct slice value = {0};

    (void)json_member(row, slice_cstr(column), &value);
    for (size_t i = 0; i < value.len; i++) {
        if (value.ptr[i] >= '1' && value.ptr[i] <= '9') {
            return true;
        }
    }
    return false;
}

/* A misspelled name is not an error, and looks the same as no activity. */
static void put_hint(struct call *call)
{
    struct json_iter rows = analysis_rows(call);
    bool funnel = call->op->prepare == query_funnel;
    bool returned = call->op->prepare != query_retention;
    int64_t steps = funnel ? call_input(call, "steps")->number : 1, reached = 0, n = 0;
    char cause[40] = "no matching events", hint[160];

    for (struct slice row; json_next_element(&rows, &row); n++) {
        reached += n % steps == reached &&
                   (counts_anyone(row, "person_count") || counts_anyone(row, "event_count"));
        returned = returned || counts_anyone(row, "returned");
    }
    if (reached == steps && returned) {
        jw_raw(call->out, "hint", SLICE("null"));
        return;
    }
    if (reached != 0 && funnel) {
        (void)snprintf(cause, sizeof cause, "nobody reached step %d", (int)reached + 1);
    } else if (reached != 0) {
        (void)snprintf(cause, sizeof cause, "nobody sent the return event");
    }
    (void)snprintf(hint, sizeof hint,
                   "%s in this period; names must be exactly as the project's catalog lists them",
                   cause);
    jw_cstr(call->out, "hint", hint);
}

/* The first list of the output takes the rows, and a second one takes the totals. */
static int send_rows(struct call *call, struct err *e)
{
    struct slice count = SLICE("0");

    (void)e;
    for (const struct field *list = call->op->output; list->type == FIELD_OBJECTS; list++) {
        struct json_iter rows = analysis_rows(call);

        jw_array(call->out, list->name);
        for (struct slice row; json_next_element(&rows, &row);) {
            if (list == call->op->output && !is_null(row, "start")) {
                put_row(call, list->members, row, 0);
            } else if (list != call->op->output && !is_null(row, "total_events")) {
                put_row(call, list->members, row, 4);
            }
            (void)json_member(row, SLICE("value_count"), &count);
        }
        jw_end_array(call->out);
    }
    jw_raw(call->out, "breakdown_values", count);
    put_hint(call);
    analysis_put_statement(call);
    return 0;
}

// clang-format off
#define NAME_FIELD(name, help) FIELD(TEXT, name, help, .max = ANALYSIS_TEXT_BYTES, .optional = true)
#define SELECTION_FIELDS(event)                                                                    \
    FIELD(OBJECT, "filters", "Properties that " event " must have, as text: {\"plan\":\"pro\"}",   \
          .optional = true),                                                                       \
    NAME_FIELD("breakdown", "A property of " event " by which to split the result"),               \
    TOP_FIELD("Maximum number of breakdown values"), PERIOD_FIELDS, EXACT_FIELD
#define VALUE_FIELD \
    FIELD(TEXT, "value", "The breakdown property as text; empty if it is not set", .nullable = true)
#define START_FIELD FIELD(TEXT, "start", "The interval's first day, or for an hour its local time")
#define COUNT_FIELDS \
    FIELD(INT, "events", "The number of events"), FIELD(INT, "persons", "The persons who sent them")
#define CLOSING_FIELDS                                                                             \
    FIELD(INT, "breakdown_values", "How many values there are, including those beyond the limit"), \
    FIELD(TEXT, "hint", "Set if an event counts nobody, as after a typo", .nullable = true),       \
    STATEMENT_FIELDS

static const struct field point[] = {VALUE_FIELD, START_FIELD, COUNT_FIELDS, {0}};
static const struct field total[] = {VALUE_FIELD, COUNT_FIELDS, {0}};
static const struct field step[] = {
    VALUE_FIELD,
    FIELD(INT, "step", "The step's number, from 1"),
    FIELD(TEXT, "event", "Its event name"),
    FIELD(INT, "persons", "The persons who reached it"),
    FIELD(NUMBER, "percent", "Their share of the first step"),
    {0}};
static const struct field cohort[] = {
    VALUE_FIELD, START_FIELD,
    FIELD(INT, "persons", "The persons who first sent the event in this interval"),
    FIELD(INTS, "returned", "How many of them sent return_event 0, 1, 2... intervals later"),
    {0}};

#define ANALYSIS(name, query)                                                                      \
    .id = "get-" name, .method = HTTP_POST, .path = PROJECT_PATH "/" name, .status = 200,          \
    .command = "analyze " name, .access = ACCESS_PROJECT, .scopes = SCOPE_QUERY_READ,              \
    .effect = EFFECT_READ, .state_size = sizeof(struct analysis), .prepare = (query),              \
    .reply = send_rows

const struct operation analyses_operations[] = {
    {ANALYSIS("trend", query_trend), .summary = "Count events and persons over time",
     .input = FIELDS(NAME_FIELD("event", "An event name; the default is all events"),
                     INTERVAL_FIELD, SELECTION_FIELDS("the event")),
     .output = FIELDS(FIELD(OBJECTS, "points", "Every interval of each value", .members = point),
                      FIELD(OBJECTS, "totals", "The whole period, most persons first",
                            .members = total),
                      CLOSING_FIELDS)},
    {ANALYSIS("funnel", query_funnel), .summary = "Count the persons who take steps in order",
     .input = FIELDS(FIELD(TEXTS, "steps", "Two or more event names, in order", .max = STEPS_MAX),
                     FIELD(OBJECTS, "step_filters", "One object like filters for each step",
                           .max = STEPS_MAX, .optional = true),
                     FIELD(INT, "window_seconds", "The time allowed for all steps",
                           .min = 1, .max = 366 * 86400, .fallback = "1209600"),
                     SELECTION_FIELDS("the first step")),
     .output = FIELDS(FIELD(OBJECTS, "steps", "Every step of each value", .members = step),
                      CLOSING_FIELDS)},
    {ANALYSIS("retention", query_retention), .summary = "Count the persons who come back",
     .input = FIELDS(NAME_FIELD("event", "The event that starts a cohort; the default is any"),
                     NAME_FIELD("return_event", "The event of a return; the default is the same"),
                     INTERVAL_FIELD, SELECTION_FIELDS("the starting event")),
     .output = FIELDS(FIELD(OBJECTS, "cohorts", "Those with any persons, for each value",
                            .members = cohort),
                      CLOSING_FIELDS)},
    {0}};
// clang-format on
