/* The traffic report's operations and their responses. */
#include "api/reports/traffic.h"
#include "api/reports/traffic_lists.h"

#define SIZE_FIELD(list, ...) FIELD(INT, list, "Rows", .optional = true),
#define LIST_FIELD(list, filter, subject, condition, row, help) \
    FIELD(OBJECTS, list, help, .members = (row), .optional = true),

bool traffic_wants_totals(const struct call *call)
{
    return call->op->output->type == FIELD_OBJECT;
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

#define COUNT_COLUMNS "visitors", "amount", "session_count", "person_count", "event_count"
#define RATE_COLUMNS  "bounce_rate", "session_seconds"
#define ENTRY_COLUMNS "value", "visitors", "amount"

static bool has_member(const struct field *list, const char *name)
{
    const struct field *member = list->members;

    while (member->name != NULL && strcmp(member->name, name) != 0) {
        member++;
    }
    return member->name != NULL;
}

/* The statement's columns for the fields of that list's rows. */
static const char *const *columns_of(const struct field *list)
{
    static const char *const counted[] = {ENTRY_COLUMNS, NULL};
    static const char *const with_baseline[] = {ENTRY_COLUMNS, "all_visitors", NULL};
    static const char *const with_rates[] = {ENTRY_COLUMNS, RATE_COLUMNS, "all_visitors", NULL};
    static const char *const with_time[] = {"value", "session_count", "session_seconds", NULL};
    static const char *const only_visitors[] = {"value", "visitors", NULL};

    if (has_member(list, "bounce_rate")) {
        return with_rates;
    }
    if (has_member(list, "all_visitors")) {
        return with_baseline;
    }
    if (has_member(list, "seconds")) {
        return with_time;
    }
    return has_member(list, "count") ? counted : only_visitors;
}

static void put_list(struct buf *out, const struct field *field, struct json_iter rows,
                     const char *list, const char *const *columns)
{
    jw_array(out, field->name);
    for (struct slice row; next_row(&rows, list, &row);) {
        jw_object(out, NULL);
        (void)analysis_put_columns(out, field->members, row, columns);
        jw_end_object(out);
    }
    jw_end_array(out);
}

static void put_list_sizes(struct call *call)
{
    jw_object(call->out, "list_sizes");
    for (const struct field *field = call->op->output; field->members != NULL; field++) {
        struct json_iter rows = analysis_rows(call);
        struct slice row, size;

        if (field->type == FIELD_OBJECTS && traffic_wants(call, field->name)) {
            bool has_rows =
                next_row(&rows, field->name, &row) && json_member(row, SLICE("list_size"), &size);

            jw_raw(call->out, field->name, has_rows ? size : SLICE("0"));
        }
    }
    jw_end_object(call->out);
}

static bool is_filtered(const struct call *call, const char *name)
{
    return call_input(call, name)->given && !slice_eq(call_input(call, name)->text, SLICE("{}"));
}

static bool is_zero(struct slice row, const char *column)
{
    struct slice value;

    return json_member(row, slice_cstr(column), &value) && slice_eq(value, SLICE("0"));
}

static bool is_one_day(struct slice row)
{
    struct slice first, last;

    return json_member(row, SLICE("first_date"), &first) &&
           json_member(row, SLICE("last_date"), &last) && slice_eq(first, last);
}

static const char *hint_for(const struct call *call, struct slice current)
{
    if (!is_zero(current, "has_shared_id")) {
        return "some cookieless visitors count as one, because their events were stored without a "
               "daily ID; `tallyman status` names the cause if that still happens";
    }
    if (!is_zero(current, "has_daily_ids") && !is_one_day(current)) {
        return ANALYSIS_DAILY_HINT;
    }
    if (!is_zero(current, "event_count") ||
        !(is_filtered(call, "filters") || is_filtered(call, "person_filters"))) {
        return NULL;
    }
    if (((const struct analysis *)call->state)->plan.share > 1) {
        return "nobody in the sample of persons matches the filters; exact counts everyone";
    }
    return "nothing matches the filters in this period; values must be exactly as the report "
           "without them lists them";
}

/* What both operations send after their lists. */
static void put_method(struct call *call)
{
    const struct report_plan *plan = &((const struct analysis *)call->state)->plan;

    analysis_put_statement(call);
    put_list_sizes(call);
    if (plan->as_of_ms != 0) {
        jw_time(call->out, "as_of", plan->as_of_ms);
    }
}

static int send_lists(struct call *call, struct err *)
{
    for (const struct field *field = call->op->output; field->type == FIELD_OBJECTS; field++) {
        if (traffic_wants(call, field->name)) {
            put_list(call->out, field, analysis_rows(call), field->name, columns_of(field));
        }
    }
    put_method(call);
    return 0;
}

/* A row's `list` is the name of its field in the output. A period's first row has its totals. */
static int send_traffic(struct call *call, struct err *e)
{
    const struct field *field = call->op->output;
    struct slice current = SLICE("{}");

    for (; field->members != NULL; field++) {
        struct json_iter rows = analysis_rows(call);
        struct slice row;

        if (field->type == FIELD_OBJECTS && !traffic_wants(call, field->name)) {
            continue;
        }
        if (field->type == FIELD_OBJECTS) {
            put_list(call->out, field, rows, field->name, columns_of(field));
        } else if (next_row(&rows, field->name, &row)) {
            jw_object(call->out, field->name);
            const struct field *series = analysis_put_columns(
                call->out, field->members, row,
                COLUMNS("first_date", "last_date", "counted_until", COUNT_COLUMNS));
            put_list(call->out, series, rows, field->name,
                     COLUMNS("value", COUNT_COLUMNS, RATE_COLUMNS, "partial_days"));
            (void)analysis_put_columns(call->out, series + 1, row, COLUMNS(RATE_COLUMNS));
            current = field == call->op->output ? row : current;
            jw_end_object(call->out);
        } else {
            return err_set(e, ERR_ENGINE_UNAVAILABLE, "ClickHouse returned no totals");
        }
    }
    (void)analysis_put_columns(call->out, field, current, COLUMNS("live_visitors"));
    jw_cstr(call->out, "hint", hint_for(call, current));
    put_method(call);
    while (strcmp(field->name, "all_visitors") != 0) {
        field++;
    }
    (void)analysis_put_columns(call->out, field, current, COLUMNS("all_visitors", "all_persons"));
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
#define VALUE_FIELD    FIELD(TEXT, "value", "Can be passed as a filter, also if it was shortened")
#define VISITOR_FIELDS VALUE_FIELD, FIELD(INT, "visitors", "Persons")
#define ENTRY_FIELDS                                                             \
    VISITOR_FIELDS,                                                              \
    FIELD(INT, "count", "Views, events, or for entry and exit pages sessions")
#define BASELINE_FIELD                                                                   \
    FIELD(INT, "all_visitors", "Only with conversion: its visitors without the goals", \
          .optional = true)

static const struct field point[] = {
    FIELD(TEXT, "start", "The interval's first day, or for an hour its local time"), COUNT_FIELDS,
    RATE_FIELDS, PARTIAL_DAYS_FIELD, {0}};
static const struct field period[] = {
    FIELD(TEXT, "from", "The first day"), FIELD(TEXT, "to", "The last day"),
    FIELD(TEXT, "until", "While the period is running, the one before is counted only up to this "
          "local time", .nullable = true), COUNT_FIELDS,
    FIELD(OBJECTS, "series", "Every interval", .members = point), RATE_FIELDS, {0}};
static const struct field entry[] = {ENTRY_FIELDS, BASELINE_FIELD, {0}};
static const struct field rated[] = {ENTRY_FIELDS, RATE_FIELDS, BASELINE_FIELD, {0}};
static const struct field timed[] = {
    VALUE_FIELD,
    FIELD(INT, "count", "Views that ended with the page's $pageleave or the session's next view"),
    FIELD(NUMBER, "seconds", "Their mean length"), {0}};
static const struct field neighbour[] = {
    VISITOR_FIELDS, FIELD(INT, "count", "Moves between the two pages"), {0}};
static const struct field live[] = {VISITOR_FIELDS, {0}};
static const struct field clicked[] = {VISITOR_FIELDS, FIELD(INT, "count", "Clicks"), {0}};
static const struct field sizes[] = {ALL_LISTS(SIZE_FIELD) {0}};

#define METHOD_FIELDS                                                                             \
    STATEMENT_FIELDS,                                                                             \
    FIELD(OBJECT, "list_sizes", "The length of each included list before the limit cut it",       \
          .members = sizes),                                                                      \
    FIELD(TIME, "as_of", "Only in an approximate report: the time up to which it counts events. " \
          "Its live_visitors is null", .optional = true)

static const struct field input[] = {
    PERIOD_FIELDS, INTERVAL_FIELD,
    FIELD(OBJECT, "filters", "Any of " FILTERS(FILTER_NAME) "as listed: "
          "{\"country\":\"DE\"}. " FILTER_FORMS, .optional = true),
    TOP_FIELD("Maximum rows of each list"), EXACT_FIELD, PERSON_FILTERS_FIELD,
    MAX_AGE_FIELD,
    FIELD(TEXTS, "lists", "The lists to include, by their names in the response; "
          "the default is all up to exit_pages. With none, it has only the totals "
          "and series",
          .max = 100, .optional = true),
    FIELD(BOOL, "approximate", "On a large site, allow a faster report whose "
          "figures can be older and differ slightly; exact overrides this",
          .optional = true),
    FIELD(BOOL, "conversion", "Add each row's all_visitors, the divisor of its "
          "conversion rate. It needs a goal: the filter event, goal_page, "
          "outbound_link or download", .optional = true),
    {0}};

const struct operation traffic_operations[] = {
    {.id = "get-traffic", .summary = "Show visitors, views, sessions and their top lists",
     .method = HTTP_POST, .path = PROJECT_PATH "/traffic", .status = 200,
     .command = "analyze traffic",
     .access = ACCESS_PROJECT, .scopes = SCOPE_QUERY_READ | SCOPE_REPORTS_READ,
     .effect = EFFECT_READ,
     .input = input,
     .output = FIELDS(FIELD(OBJECT, "current", "The period", .members = period),
                      FIELD(OBJECT, "previous", "As many days before it, or the same part of the "
                            "months before", .members = period),
                      ALL_LISTS(LIST_FIELD)
                      FIELD(INT, "live_visitors", "Visitors with an event in the last five "
                            "minutes, if the period is running", .nullable = true),
                      FIELD(TEXT, "hint", "Set if the filters match nothing, or if cookieless "
                            "visitors count as one, or once a day", .nullable = true),
                      METHOD_FIELDS,
                      FIELD(INT, "all_visitors", "Only with conversion: the period's visitors "
                            "without the goals", .optional = true),
                      FIELD(INT, "all_persons", "Likewise, its persons", .optional = true)),
     .state_size = sizeof(struct analysis), .prepare = traffic_prepare, .reply = send_traffic},
    {.id = "get-traffic-lists", .summary = "Show the traffic report's lists without its totals",
     .method = HTTP_POST, .path = PROJECT_PATH "/traffic/lists", .status = 200,
     .access = ACCESS_PROJECT, .scopes = SCOPE_QUERY_READ | SCOPE_REPORTS_READ,
     .effect = EFFECT_READ,
     .input = input, .output = FIELDS(ALL_LISTS(LIST_FIELD) METHOD_FIELDS),
     .state_size = sizeof(struct analysis), .prepare = traffic_prepare, .reply = send_lists},
    {0}};
// clang-format on
