/* Writes the traffic report's statement from the fragments of traffic.sql. */
#include "api/reports/traffic.h"

#include "api/reports/traffic_clicks.h"
#include "api/reports/traffic_lists.h"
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

#define LIST_NAME(list, ...)                              list ", "
#define LIST_ROW(list, ...)                               list,
#define FILTER_ROW(list, filter, subject, condition, ...) {filter, subject, condition},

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
    bool counts;      /* the totals, or a list that is included by default */
    bool names;       /* pages or events */
    bool totals, origins, entries, exits, pages, events;
};

static struct selection select_lists(const struct call *call)
{
    struct selection s = {.counts = traffic_wants_totals(call),
                          .totals = traffic_wants_totals(call),
                          .entries = traffic_wants(call, "entry_pages"),
                          .exits = traffic_wants(call, "exit_pages"),
                          .pages = traffic_wants(call, "pages"),
                          .events = traffic_wants(call, "events")};
    bool given = call_input(call, "lists")->given;

    s.names = s.pages || s.events;
    buf_put_cstr(&s.lists, given ? " AND list IN (''" : "");
    for (size_t i = 0; list_names[i] != NULL; i++) {
        if (traffic_wants(call, list_names[i])) {
            s.counts |= is_included_by_default(list_names[i]);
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
        {"counts if wanted", .sql = s.counts ? "{{counts}}\n  UNION ALL" : ""},
        {"is a wanted period", .sql = s.totals ? "list IN ('current', 'previous')" : "0"},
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
        {"and pages and events", .sql = s.names ? "{{counts of pages and events}}" : ""},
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

int traffic_prepare(struct call *call, struct err *e)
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
