/* The table serves only the lists and filters that are named here. traffic_visits.sql has the
 * statement. */
#include "api/reports/traffic_visits.h"

#include <stdio.h>
#include <stdlib.h>

#include "api/reports/traffic.h"
#include "events/schema/derived.h"

SQL_FILE(traffic_visits_sql, "src/api/reports/traffic_visits.sql");

static const struct served_list {
    const char *name, *filter; /* the filter is NULL if the table cannot apply it */
    const char *select; /* NULL: a visit has one item, so the list shares a SELECT with others */
    const char *item;
} served_lists[] = {{"pages", "page", "{{list of views}}", "page_group(page)"},
                    {"referrers", "referrer", NULL, "referrer"},
                    {"sources", "source", NULL, "{{masked}}(utm_source)"},
                    {"mediums", "medium", NULL, "{{masked}}(utm_medium)"},
                    {"campaigns", "campaign", NULL, "{{masked}}(utm_campaign)"},
                    {"countries", "country", NULL, "country"},
                    {"devices", "device", NULL, "device_type"},
                    {"browsers", "browser", NULL, "browser"},
                    {"events", NULL, "{{list of events}}", "{{masked}}(name)"},
                    {"operating_systems", "os", NULL, "os"},
                    {"channels", "channel", NULL, "channel"},
                    {"hosts", "host", "{{list of views}}", "site"},
                    {"entry_pages", "entry_page", NULL, "entry_page"},
                    {"exit_pages", "exit_page", NULL, "exit_page"},
                    {0}};

/* ---- what a project's rows depend on ---- */

static void add_text(struct sha256 *hash, const char *text)
{
    text = text != NULL ? text : "";
    sha256_add(hash, text, strlen(text) + 1);
}

/* It has 62 bits and is never 0. An excluded path can be the name of a page group, and a release
 * can change the SQL that applies exclusions. */
static uint64_t hash_rules(const struct project *project, const struct analysis *a)
{
    uint8_t digest[SHA256_LEN];
    struct sha256 hash;
    uint64_t number;

    sha256_start(&hash);
    sha256_add(&hash, &project->id, sizeof project->id);
    add_text(&hash, project->time_zone);
    add_text(&hash, project->exclude);
    add_text(&hash, a->excludes[EXCLUDED_PATHS] ? project->page_groups : NULL);
    sha256_add(&hash, a->report.kept_parts.ptr, a->report.kept_parts.len);
    sha256_end(&hash, digest);
    memcpy(&number, digest, sizeof number);
    return number >> 2 | 1;
}

static const char *zone_of_days(const struct project *project)
{
    return project->time_zone[0] != '\0' ? project->time_zone : "UTC";
}

bool traffic_visits_rules(struct store *store, const char *name, struct visit_rules *out)
{
    struct control *control = store_control(store);
    struct manage *m = calloc(1, sizeof *m);
    struct arena arena = {0};
    struct analysis a = {0};
    struct slice sourced = SLICE("parts");
    struct err e = {0};

    if (m == NULL) {
        return false;
    }
    m->store = store;
    control_lock(control);
    const struct project *project = control_project(control, slice_cstr(name));
    struct call call = {.m = m, .arena = &arena, .state = &a, .project = project ? project->id : 0};
    if (project != NULL && analysis_check_zone(slice_cstr(zone_of_days(project)), &e) == 0 &&
        analysis_read_exclusions(&call, &e) == 0 && !a.tests_profiles &&
        analysis_write(&call, nullptr, "{{sourced parts}}", nullptr, &sourced, &e) == 0) {
        out->hash = hash_rules(project, &a);
        (void)snprintf(out->zone, sizeof out->zone, "%s", zone_of_days(project));
    }
    control_unlock(control);
    buf_put_slice(&out->parts, a.report.period);
    buf_put_slice(&out->parts, a.report.kept_parts.len != 0
                                   ? a.report.kept_parts
                                   : SLICE("parts AS (SELECT * FROM all_parts),"));
    buf_printf(&out->parts, "\nsourced_parts AS (SELECT * FROM %.*s),", (int)sourced.len,
               sourced.ptr);
    buf_free(&call.scratch);
    arena_free(&arena);
    free(m);
    return e.code != ERR_NO_MEMORY && !out->parts.failed;
}

/* ---- the statement ---- */

static bool serves_filter(struct slice name)
{
    for (const struct served_list *l = served_lists; l->name != NULL; l++) {
        if (l->filter != NULL && json_string_is(name, slice_cstr(l->filter))) {
            return true;
        }
    }
    return json_string_is(name, SLICE("goal_page"));
}

static bool serves_list(const char *name)
{
    for (const struct served_list *l = served_lists; l->name != NULL; l++) {
        if (strcmp(l->name, name) == 0) {
            return true;
        }
    }
    return false;
}

static bool serves(const struct call *call)
{
    const struct analysis *a = call->state;
    const struct input *filters = call_input(call, "filters");
    struct json_iter members = json_iter_object(filters->given ? filters->text : SLICE("{}"));
    bool served = call_input(call, "approximate")->number != 0 && !a->report.exact &&
                  !a->tests_profiles && call_input(call, "interval")->number != INTERVAL_HOUR;

    for (struct slice name, test; served && json_next_member(&members, &name, &test);) {
        served = serves_filter(name);
    }
    for (const struct field *f = call->op->output; served && f->name != NULL; f++) {
        served = f->type != FIELD_OBJECTS || !traffic_wants(call, f->name) || serves_list(f->name);
    }
    return served;
}

static const char *passing_views(const struct conditions *c)
{
    bool by_page = c->on[ON_PAGE].len != 0, by_host = c->on[ON_HOST].len != 0;

    if (by_page && by_host) {
        return "{{views by page and host}}";
    }
    if (by_page) {
        return "{{views by page}}";
    }
    return by_host ? "{{views by host}}" : "views";
}

static const struct buf *if_given(const struct conditions *c, enum condition which)
{
    return c->on[which].len != 0 ? &c->on[which] : NULL;
}

static void put_lists(struct buf *sql, const struct call *call, const struct sql_scope *scope)
{
    struct buf sets = {0}, pairs = {0};

    for (const struct served_list *l = served_lists; l->name != NULL; l++) {
        const struct sql_value *values = SQL_VALUES(
            {"list", .sql = l->name}, {"counts", .sql = l->select}, {"item", .sql = l->item});

        if (traffic_wants(call, l->name) && l->select != NULL) {
            buf_put_char(sql, '\n');
            sql_expand(sql, "{{and a list}}", &(struct sql_scope){NULL, values, scope});
        } else if (traffic_wants(call, l->name)) {
            const char *comma = sets.len != 0 ? ", " : "";
            const struct sql_scope own = {NULL, values, scope};

            buf_put_cstr(&sets, comma);
            sql_expand(&sets, "({{item}})", &own);
            buf_put_cstr(&pairs, comma);
            sql_expand(&pairs, "('{{list}}', toString({{item}}))", &own);
        }
    }
    if (sets.len != 0 || sets.failed) {
        buf_put_char(sql, '\n');
        sql_expand(
            sql, "{{and lists of visits}}",
            &(struct sql_scope){
                NULL, SQL_VALUES({"sets", .text = &sets}, {"pairs", .text = &pairs}), scope});
    }
    buf_free(&sets);
    buf_free(&pairs);
}

/* Appends a query for the totals and the lists. The baseline's has no goal, and no limit. */
static void put_rows(struct buf *sql, const struct call *call, const struct conditions *c,
                     bool is_baseline)
{
    bool by_goal = !is_baseline && if_given(c, ON_GOAL_PAGE) != nullptr;
    bool filtered = by_goal || traffic_has_any(c, 0, FIRST_GOAL);
    const struct sql_scope scope = {
        traffic_visits_sql,
        SQL_VALUES(
            {"origin passes", "1", if_given(c, ON_ORIGIN)},
            {"page passes", "1", if_given(c, ON_PAGE)}, {"host passes", "1", if_given(c, ON_HOST)},
            {"ends pass", "1", if_given(c, ON_ENDS)}, {"passing views", .sql = passing_views(c)},
            {"and meets the goal", .sql = by_goal ? " AND {{meets the goal}}" : ""},
            {"goal page passes", .text = &c->on[ON_GOAL_PAGE]},
            {"negated", .sql = c->negated[ON_GOAL_PAGE] ? "1" : "0"},
            {"limit", .sql = is_baseline ? "{{no limit}}" : "wanted"},
            {"masked", .sql = analysis_mask_function(call)},
            {"for filters", .sql = filtered ? "{{followers}}" : ""},
            {"row is kept", .sql = filtered ? "{{passes or follows}}" : "1"}),
        NULL};

    sql_expand(sql, "{{for filters}}\n{{rows of the periods}}", &scope);
    put_lists(sql, call, &scope);
}

static void put_statement(struct buf *sql, const struct call *call, const struct conditions *c,
                          struct slice periods)
{
    bool has_baseline = call_input(call, "conversion")->number != 0;
    struct buf rows = {}, baseline = {};
    const struct sql_value *values =
        SQL_VALUES({"rows", .text = &rows}, {"rows of the baseline", .text = &baseline},
                   {"and the baseline", .sql = has_baseline ? "{{joined baseline}}" : ""},
                   {"and baseline figures", .sql = has_baseline ? ", {{baseline figures}}" : ""});

    put_rows(&rows, call, c, false);
    if (has_baseline) {
        put_rows(&baseline, call, c, true);
    }
    buf_put_slice(sql, periods);
    buf_printf(sql, "\n'%s' AS zone_of_days,\n", zone_of_days(call_project(call)));
    sql_expand(sql, "{{statement}}", &(struct sql_scope){traffic_visits_sql, values, NULL});
    sql->failed |= rows.failed || baseline.failed;
    buf_free(&rows);
    buf_free(&baseline);
}

int traffic_visits_write(struct call *call, struct err *e)
{
    /* The table has these as columns. */
    const struct sql_scope columns = {NULL,
                                      SQL_VALUES({"origin's owner", .sql = "referrer"},
                                                 {"channel", .sql = "channel"},
                                                 {"country code", .sql = "country"}),
                                      &derived_from_json};
    struct analysis *a = call->state;
    struct conditions c = {.scope = &columns};
    struct slice periods = {0};
    struct buf sql = {0};

    if (!serves(call) ||
        analysis_check_zone(slice_cstr(zone_of_days(call_project(call))), &(struct err){0}) != 0) {
        return 0;
    }
    int r = traffic_read_filters(call, &c, e);
    r = r != 0 ? r : traffic_write_periods(call, &periods, e);
    if (r == 0) {
        put_statement(&sql, call, &c, periods);
        a->report.visit_rules = hash_rules(call_project(call), a);
        r = analysis_write(call, NULL, "{{whole}}", SQL_VALUES({"whole", .text = &sql}),
                           &a->report.on_visits, e);
    }
    traffic_free_conditions(&c);
    buf_free(&sql);
    return r;
}
