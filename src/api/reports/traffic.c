/* The traffic report. traffic.sql has its statement. */
#include "api/reports/traffic.h"

#include "api/reports/traffic_clicks.h"
#include "api/reports/traffic_views.h"
#include "api/reports/traffic_visits.h"
#include "events/schema/derived.h"

SQL_FILE(traffic_sql, "src/api/reports/traffic.sql");

#define INTERVALS_MAX 1000
#define COST          4 /* times that of a trend */
#define MONTH_S       (31 * 86400)

/* The columns of `parts` that the statement reads, apart from those of a filter on the origin. */
#define PART_COLUMNS                                                                            \
    "sender, session_key, timed, viewed, by_person, site, device_type, origins, began, ended, " \
    "first_id, last_id, part_size, names, pages, offsets, first_page, last_page, distinct_id"

/* X(list, its filter, the SQL that the filter tests, where, the fields of a row, help). Lists are
 * added at the end. */
// clang-format off
#define BY_ORIGIN(what) "By the " what " of each session's first view"
#define MASKED(column)  "{{masked}}(" column ")"
#define LISTS(X)                                                                                  \
    X("pages", "page", "page", ON_PAGE, entry, "By path, most visitors first")                    \
    X("referrers", "referrer", "{{origin's owner}}", ON_ORIGIN, rated,                            \
      BY_ORIGIN("referring host, or its owner's name,"))                                          \
    X("sources", "source", MASKED("utm_source"), ON_ORIGIN, rated, BY_ORIGIN("utm_source"))       \
    X("mediums", "medium", MASKED("utm_medium"), ON_ORIGIN, rated, BY_ORIGIN("utm_medium"))       \
    X("campaigns", "campaign", MASKED("utm_campaign"), ON_ORIGIN, rated,                          \
      BY_ORIGIN("utm_campaign"))                                                                  \
    X("countries", "country", "{{country code}}", ON_ORIGIN, rated, BY_ORIGIN("country"))         \
    X("devices", "device", "device_type", ON_ORIGIN, rated, BY_ORIGIN("$device_type"))            \
    X("browsers", "browser", "browser", ON_ORIGIN, rated, BY_ORIGIN("$browser"))                  \
    X("events", "event", MASKED("name"), ON_EVENT, entry, "Events other than views, by name")     \
    X("operating_systems", "os", "os", ON_ORIGIN, rated, BY_ORIGIN("$os"))                        \
    X("channels", "channel", "{{channel}}", ON_ORIGIN, rated,                                     \
      BY_ORIGIN("channel (direct, search, social, email, paid, ai or other)"))                    \
    X("hosts", "host", "site", ON_HOST, entry, "By the host of each view")                        \
    X("entry_pages", "entry_page", "entry_path", ON_ENDS, rated, "By each session's first view")  \
    X("exit_pages", "exit_page", "exit_path", ON_ENDS, entry, "By each session's last view")
/* Those of traffic_views.c, which have no filter of their own. */
#define ON_REQUEST "Only if lists names it. "
#define VIEW_LISTS(X)                                                                             \
    X("page_times", , , , timed, ON_REQUEST "The time on each page, in the order of pages")       \
    X("next_pages", , , , neighbour,                                                              \
      ON_REQUEST "The nearest other page after that of the filter page, which it needs")          \
    X("previous_pages", , , , neighbour, ON_REQUEST "Like next_pages, for the page before")       \
    X("live_pages", , , , live, ON_REQUEST "The latest page of each of live_visitors")
/* Those of traffic_clicks.c. */
#define CLICK_LISTS(X)                                                                            \
    X("outbound_links", "outbound_link", "outbound_link", ON_OUTBOUND, clicked,                   \
      ON_REQUEST "Clicked links to other hosts, by address, or for a viewer by host")             \
    X("downloads", "download", "download", ON_DOWNLOAD, clicked,                                  \
      ON_REQUEST "Clicked links to files, by address. It needs the scope query:read")
#define ALL_LISTS(X) LISTS(X) VIEW_LISTS(X) CLICK_LISTS(X)
#define FILTERS(X)   LISTS(X) CLICK_LISTS(X) X(, "goal_page", "page", ON_GOAL_PAGE)
// clang-format on
#define LIST_NAME(list, ...)                              list ", "
#define LIST_ROW(list, ...)                               list,
#define FILTER_NAME(list, filter, ...)                    filter ", "
#define FILTER_ROW(list, filter, subject, condition, ...) {filter, subject, condition},

#define SIZE_FIELD(list, ...) FIELD(INT, list, "Rows", .optional = true),
#define LIST_FIELD(list, filter, subject, condition, row, help) \
    FIELD(OBJECTS, list, help, .members = (row), .optional = true),

static const struct traffic_filter {
    const char *name, *subject;
    enum condition condition;
} traffic_filters[] = {FILTERS(FILTER_ROW){0}};

static const char *const list_names[] = {ALL_LISTS(LIST_ROW) NULL};
static const char *const requested_list_names[] = {VIEW_LISTS(LIST_ROW) CLICK_LISTS(LIST_ROW) NULL};

static bool is_included_by_default(const char *list)
{
    const char *const *name = requested_list_names;

    while (*name != NULL && strcmp(*name, list) != 0) {
        name++;
    }
    return *name == NULL;
}

bool traffic_wants(const struct call *call, const char *list)
{
    const struct input *lists = call_input(call, "lists");
    struct json_iter names = json_iter_array(lists->given ? lists->text : SLICE("[]"));

    for (struct slice name; json_next_element(&names, &name);) {
        if (json_string_raw(name, &name) && json_string_is(name, slice_cstr(list))) {
            return true;
        }
    }
    return !lists->given && is_included_by_default(list);
}

static int check_lists(const struct call *call, struct err *e)
{
    const struct input *lists = call_input(call, "lists");
    struct json_iter names = json_iter_array(lists->given ? lists->text : SLICE("[]"));

    for (struct slice name; json_next_element(&names, &name) && json_string_raw(name, &name);) {
        const char *const *known = list_names;

        while (*known != NULL && !json_string_is(name, slice_cstr(*known))) {
            known++;
        }
        if (*known == NULL) {
            return err_set(e, ERR_INVALID_REQUEST,
                           "lists can have " ALL_LISTS(LIST_NAME) "and no other name");
        }
    }
    return 0;
}

/* A referrer is a name from the list, or a host. A page is a group's name, or a path. */
static int add_condition(struct call *call, struct conditions *c, const struct traffic_filter *t,
                         struct slice test, struct err *e)
{
    struct buf *sql = &c->on[t->condition], subject = {0};
    bool is_page =
        t->condition == ON_PAGE || t->condition == ON_ENDS || t->condition == ON_GOAL_PAGE;
    const struct sql_scope scope = {
        nullptr, SQL_VALUES({"masked", .sql = analysis_mask_function(call)}), c->scope};

    buf_put_cstr(&subject, is_page ? "page_group(" : "");
    sql_expand(&subject, t->subject, &scope);
    buf_put_cstr(&subject, is_page ? ")" : "");
    buf_put_char(&subject, '\0');
    struct filter f = {.subject = subject.failed ? "" : subject.ptr,
                       .mode = t->condition >= FIRST_GOAL ? FILTER_ONE : FILTER_ALL,
                       .of_pages = is_page};
    if (t->condition == ON_HOST) {
        f.kind = FILTER_HOST;
    } else if (strcmp(t->name, "channel") == 0) {
        f.kind = FILTER_CHANNEL;
    } else if (strcmp(t->name, "referrer") == 0) {
        f.others[0] = "origin";
    } else if (is_page && analysis_matches_original_paths(call)) {
        f.others[0] = t->subject;
    }
    buf_put_cstr(sql, sql->len != 0 ? " AND " : "");
    sql->failed |= subject.failed;
    int r = filter_put(call, sql, &f, test, e);
    c->negated[t->condition] |= f.negated;
    buf_free(&subject);
    return r;
}

int traffic_read_filters(struct call *call, struct conditions *c, struct err *e)
{
    const struct input *filters = call_input(call, "filters");
    struct json_iter members = json_iter_object(filters->given ? filters->text : SLICE("{}"));

    for (struct slice name, test; json_next_member(&members, &name, &test);) {
        const struct traffic_filter *t = traffic_filters;

        while (t->name != NULL && !json_string_is(name, slice_cstr(t->name))) {
            t++;
        }
        if (t->name == NULL) {
            return err_set(e, ERR_INVALID_REQUEST,
                           "filters can have " FILTERS(FILTER_NAME) "and no other name");
        }
        if (add_condition(call, c, t, test, e) != 0) {
            return e->code;
        }
    }
    return 0;
}

void traffic_free_conditions(struct conditions *c)
{
    for (size_t i = 0; i < CONDITION_COUNT; i++) {
        buf_free(&c->on[i]);
    }
}

bool traffic_has_any(const struct conditions *c, enum condition first, enum condition end)
{
    while (first < end && c->on[first].len == 0) {
        first++;
    }
    return first < end;
}

static int check_conversion(const struct call *call, const struct conditions *c, struct err *e)
{
    bool has_goal = false;

    for (enum condition which = FIRST_GOAL; which < CONDITION_COUNT; which++) {
        has_goal |= c->on[which].len != 0 && !c->negated[which];
    }
    if (call_input(call, "conversion")->number != 0 && !has_goal) {
        return err_set(
            e, ERR_INVALID_REQUEST,
            "conversion needs a goal: the filter event, goal_page, outbound_link or "
            "download, as in {\"goal_page\":\"/thanks\"}, without is_not or not_contains");
    }
    return 0;
}

int traffic_append(struct call *call, struct buf *out, const char *file, const char *sql,
                   const struct sql_value *values, struct err *e)
{
    struct slice text;

    if (analysis_write(call, file, sql, values, &text, e) != 0) {
        return e->code;
    }
    buf_put_slice(out, text);
    return out->failed ? err_set(e, ERR_NO_MEMORY, "out of memory for the query") : 0;
}

static bool starts_a_month(const struct call *call)
{
    const struct input *from = call_input(call, "from");

    return (from->given && slice_eq(slice_from(from->text, 7), SLICE("-01"))) ||
           call_input(call, "range")->number >= RANGE_THIS_MONTH;
}

int traffic_write_periods(struct call *call, struct slice *out, struct err *e)
{
    return analysis_write(
        call, traffic_sql, "{{periods}}",
        SQL_VALUES({"from the first of a month", .sql = starts_a_month(call) ? "1" : "0"}), out, e);
}

/* What the statement computes for the request's lists. */
struct selection {
    struct buf lists; /* a condition, which is empty if the request has no `lists` */
    bool origins, entries, exits, pages, events;
};

static struct selection select_lists(const struct call *call)
{
    struct selection s = {.entries = traffic_wants(call, "entry_pages"),
                          .exits = traffic_wants(call, "exit_pages"),
                          .pages = traffic_wants(call, "pages"),
                          .events = traffic_wants(call, "events")};
    bool given = call_input(call, "lists")->given;

    buf_put_cstr(&s.lists, given ? " AND list IN (''" : "");
    for (size_t i = 0; list_names[i] != NULL; i++) {
        if (traffic_wants(call, list_names[i])) {
            s.origins |=
                is_included_by_default(list_names[i]) && traffic_filters[i].condition == ON_ORIGIN;
            if (given) {
                buf_printf(&s.lists, ", '%s'", list_names[i]);
            }
        }
    }
    buf_put_cstr(&s.lists, given ? ")" : "");
    return s;
}

static const struct buf *if_given(const struct conditions *c, enum condition which)
{
    return c->on[which].len != 0 ? &c->on[which] : NULL;
}

/* Appends the condition that a row's visit meets all goals, or only the negated ones. */
static int write_goals(struct call *call, const struct conditions *c, bool only_negated,
                       struct buf *out, struct err *e)
{
    static const char *const tests[] = {[ON_EVENT] = "{{has the event}}",
                                        [ON_GOAL_PAGE] = "has_goal_page",
                                        [ON_OUTBOUND] = "{{has the outbound link}}",
                                        [ON_DOWNLOAD] = "{{has the download}}"};
    int r = 0;

    buf_put_char(out, '1');
    for (enum condition which = FIRST_GOAL; r == 0 && which < CONDITION_COUNT; which++) {
        if (if_given(c, which) != nullptr && (c->negated[which] || !only_negated)) {
            r = traffic_append(
                call, out, traffic_sql, " AND max({{test}}) {{of the visit}} != {{negated}}",
                SQL_VALUES({"test", .sql = tests[which]}, {"value passes", .text = &c->on[which]},
                           {"negated", .sql = c->negated[which] ? "1" : "0"}),
                e);
        }
    }
    return r;
}

/* The texts of a statement that are written before it. */
struct fragments {
    struct additions more;
    struct buf goals, negated_goals;
};

static int write_fragments(struct call *call, const struct conditions *c, unsigned variant,
                           struct fragments *out, struct err *e)
{
    int r = traffic_views_write(call, c, variant, &out->more, e);

    r = r != 0 ? r : traffic_clicks_write(call, c, &out->more, e);
    r = r != 0 ? r : write_goals(call, c, false, &out->goals, e);
    return r != 0 ? r : write_goals(call, c, true, &out->negated_goals, e);
}

static void free_fragments(struct fragments *f)
{
    buf_free(&f->more.steps);
    buf_free(&f->more.rows);
    buf_free(&f->goals);
    buf_free(&f->negated_goals);
}

static int write_statement(struct call *call, const struct conditions *c, unsigned variant,
                           struct err *e)
{
    struct query_report *report = &((struct analysis *)call->state)->report;
    struct selection s = select_lists(call);
    bool many = (variant & REPORT_MANY_PARTS) != 0, pauses = (variant & REPORT_NO_PAUSES) == 0;
    bool resolved = (variant & REPORT_RESOLVED) != 0, from_first = starts_a_month(call);
    struct fragments f = {};
    bool by_goal = traffic_has_any(c, FIRST_GOAL, CONDITION_COUNT);
    bool by_visit = traffic_has_any(c, 0, FIRST_GOAL);
    bool baseline = call_input(call, "conversion")->number != 0;
    bool filtered = by_visit || by_goal, by_origin = if_given(c, ON_ORIGIN) != NULL;
    bool by_view = by_origin || if_given(c, ON_PAGE) != NULL || if_given(c, ON_HOST) != NULL;
    const char *sessions = filtered ? "filtered_sessions" : "all_sessions";
    const struct sql_value *values = SQL_VALUES(
        {"from the first of a month", .sql = from_first ? "1" : "0"},
        {"origin passes", "1", if_given(c, ON_ORIGIN)}, {"page passes", "1", if_given(c, ON_PAGE)},
        {"host passes", "1", if_given(c, ON_HOST)}, {"ends pass", "1", if_given(c, ON_ENDS)},
        {"goal page passes", .text = &c->on[ON_GOAL_PAGE]},
        {"has the goal page", .sql = if_given(c, ON_GOAL_PAGE) ? "{{views the goal page}}" : "0"},
        {"passing pages", .sql = if_given(c, ON_PAGE) != NULL
                                     ? "arrayFilter(page -> {{page passes}}, pages)"
                                     : "pages"},
        {"session is kept", .sql = by_goal && !baseline ? "meets_goals" : "1"},
        {"visit passes", .sql = by_visit ? "visit_passes" : "1"},
        {"goals are met", .text = &f.goals}, {"negated goals are met", .text = &f.negated_goals},
        {"and is baseline", .sql = baseline ? ", is_current = 2" : ""},
        {"and baseline figures", .sql = baseline ? ",\n  {{baseline figures}}" : ""},
        {"without the baseline", .sql = baseline ? "{{baseline is dropped}}" : ""},
        {"session may pass", .sql = many && by_view ? "{{of a person who may pass}}" : "1"},
        {"view passes", .sql = by_origin ? "{{origin passes}}"
                                         : "{{host passes}} AND notEmpty({{passing pages}})"},
        {"counts",
         .sql = many && !filtered ? "{{counts of many parts}}" : "{{counts of sessions}}"},
        {"and links", .sql = resolved ? "" : " LEFT ANY JOIN links USING (sender)"},
        {"parts of sessions", .sql = pauses && !resolved ? "{{rows with sessions}}" : "{{rows}}"},
        {"session", .sql = pauses ? "stream + intHash64(opened)" : "stream"},
        {"for filters", .sql = filtered ? "{{filtered sessions}}" : ""},
        {"sessions to count", .sql = baseline ? "{{sessions and the baseline}}" : sessions},
        {"steps of other lists", .text = &f.more.steps},
        {"rows of all lists", .text = &f.more.rows}, {"and list is wanted", .text = &s.lists},
        {"listed origins", .sql = s.origins ? "first_origins" : "'[]'"},
        {"listed entry", .sql = s.entries ? "entry_path" : "''"},
        {"listed exit", .sql = s.exits ? "exit_path" : "''"},
        {"listed pages", .sql = s.pages ? "seen" : "emptyArrayString()"},
        {"listed events", .sql = s.events ? "sent" : "emptyArrayString()"},
        {"listed country", .sql = traffic_wants(call, "countries") ? "{{country code}}" : "''"},
        {"listed channel", .sql = traffic_wants(call, "channels") ? "{{channel}}" : "''"},
        {"and pages and events",
         .sql = s.pages || s.events ? "{{counts of pages and events}}" : ""},
        {"and if viewed", .sql = s.events ? "" : " AND viewed"},
        {"and unless viewed", .sql = s.pages ? "" : " AND NOT viewed"});
    int r = write_fragments(call, c, variant, &f, e);

    if (r == 0) {
        r = analysis_write(call, traffic_sql, "{{traffic}}", values, &report->variants[variant], e);
    }
    buf_free(&s.lists);
    free_fragments(&f);
    if (r != 0 || variant != 0) {
        return r;
    }
    report->on_parts = report->variants[0];
    report->since_s -= from_first ? MONTH_S : 0;
    report->matches = SLICE("part_size");
    report->cost = COST;
    return analysis_write(call, NULL, "{{origin passes}} {{rows}} " PART_COLUMNS, values,
                          &report->columns, e);
}

static int query_traffic(struct call *call, struct err *e)
{
    struct conditions c = {.scope = &derived_from_json};
    int r = traffic_read_filters(call, &c, e);

    r = r != 0 ? r : check_lists(call, e);
    r = r != 0 ? r : check_conversion(call, &c, e);
    r = r != 0 ? r : analysis_begin(call, INTERVALS_MAX, 2, e);
    for (unsigned variant = 0; r == 0 && variant < REPORT_VARIANTS; variant++) {
        r = write_statement(call, &c, variant, e);
    }
    traffic_free_conditions(&c);
    r = r != 0 ? r : traffic_visits_write(call, e);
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

/* A row's `list` is the name of its field in the output. A period's first row has its totals. */
static int send_traffic(struct call *call, struct err *e)
{
    const struct report_plan *plan = &((const struct analysis *)call->state)->plan;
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
    analysis_put_statement(call);
    put_list_sizes(call);
    if (plan->as_of_ms != 0) {
        jw_time(call->out, "as_of", plan->as_of_ms);
    }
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

const struct operation traffic_operations[] = {
    {.id = "get-traffic", .summary = "Show visitors, views, sessions and their top lists",
     .method = HTTP_POST, .path = PROJECT_PATH "/traffic", .status = 200,
     .command = "analyze traffic",
     .access = ACCESS_PROJECT, .scopes = SCOPE_QUERY_READ | SCOPE_REPORTS_READ,
     .effect = EFFECT_READ,
     .input = FIELDS(PERIOD_FIELDS, INTERVAL_FIELD,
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
                           "outbound_link or download", .optional = true)),
     .output = FIELDS(FIELD(OBJECT, "current", "The period", .members = period),
                      FIELD(OBJECT, "previous", "As many days before it, or the same part of the "
                            "months before", .members = period),
                      ALL_LISTS(LIST_FIELD)
                      FIELD(INT, "live_visitors", "Visitors with an event in the last five "
                            "minutes, if the period is running", .nullable = true),
                      FIELD(TEXT, "hint", "Set if the filters match nothing, or if cookieless "
                            "visitors count as one, or once a day", .nullable = true),
                      STATEMENT_FIELDS,
                      FIELD(OBJECT, "list_sizes", "The length of each included list before the "
                            "limit cut it", .members = sizes),
                      FIELD(TIME, "as_of", "Only in an approximate report: the time up to which it "
                            "counts events. Its live_visitors is null", .optional = true),
                      FIELD(INT, "all_visitors", "Only with conversion: the period's visitors "
                            "without the goals", .optional = true),
                      FIELD(INT, "all_persons", "Likewise, its persons", .optional = true)),
     .state_size = sizeof(struct analysis), .prepare = query_traffic, .reply = send_traffic},
    {0}};
// clang-format on
