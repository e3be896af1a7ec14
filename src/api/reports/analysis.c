/* ClickHouse does all the arithmetic of time zones; this file only bounds the period. */
#include "api/reports/analysis.h"

#include <stdio.h>

#include "base/timefmt.h"
#include "events/schema/derived.h"
#include "os/os.h"
#include "os/tzdata.h"

SQL_FILE(analysis_sql, "src/api/reports/analysis.sql");

#define DAY_S  86400
#define DAY_MS 86400000

const char *const analysis_intervals[] = {"hour", "day", "week", "month", NULL};
const char *const analysis_ranges[] = {"yesterday", "last_week", "this_month", "last_month", NULL};

static const char *const range_ends[] = {"toDate(now(), zone) - 1", "toMonday(now(), zone) - 1",
                                         "toDate(now(), zone)", "toStartOfMonth(now(), zone) - 1"};

/* The number of the interval that has the time t, and the start of interval n, from the day d on.
 * Hours count from local midnight, so a day has 23 or 25 when the clocks change. */
static const struct {
    int64_t hours; /* the usual length */
    const char *number, *start;
} intervals[] = {
    [INTERVAL_HOUR] = {1, "intDiv(toUInt32(t) - toUInt32(toDateTime(d, zone)), 3600)",
                       "replaceRegexpOne(formatDateTime(addHours(toDateTime(d, zone), n), "
                       "'%FT%T%z'), '(..)$', ':\\\\1')"},
    [INTERVAL_DAY] = {24, "toDate(t, zone) - d", "toString(addDays(d, n))"},
    [INTERVAL_WEEK] = {168, "intDiv(toDate(t, zone) - toMonday(d), 7)",
                       "toString(addWeeks(toMonday(d), n))"},
    [INTERVAL_MONTH] = {730, "toRelativeMonthNum(t, zone) - toRelativeMonthNum(d)",
                        "toString(addMonths(toStartOfMonth(d), n))"}};

/* Leaves *day unchanged if the input is absent. */
static int read_day(const struct call *call, const char *name, int64_t *day, struct err *e)
{
    const struct input *input = call_input(call, name);
    char time[TIMEFMT_MS_LEN + 1];
    uint64_t ms = 0;

    if (!input->given) {
        return 0;
    }
    (void)snprintf(time, sizeof time, "%.10sT00:00:00.000Z", input->text.ptr);
    if (input->text.len != 10 || !slice_starts(input->text, SLICE("20")) ||
        !timefmt_parse_ms(slice_cstr(time), &ms)) {
        return err_set(e, ERR_INVALID_REQUEST,
                       "%s must be a date like 2026-01-31, in the years 2000 to 2099", name);
    }
    *day = (int64_t)(ms / DAY_MS);
    return 0;
}

/* ClickHouse would also take the path of a file, and keeps a calendar for each spelling of it. */
int analysis_check_zone(struct slice name, struct err *e)
{
    if (!tzdata_is_name(name) || name.ptr[0] < 'A' || name.ptr[0] > 'Z') {
        return err_set(e, ERR_INVALID_REQUEST, "timezone must be a name like Europe/Berlin or UTC");
    }
    return 0;
}

static struct slice zone_of(const struct call *call)
{
    const struct input *own = call_input(call, "timezone");
    const char *stored = call_project(call)->time_zone;

    return own->given || stored[0] == '\0' ? own->text : slice_cstr(stored);
}

/* Version 0.6.0 stored names such as Europe//Berlin. */
static int check_zone_of(const struct call *call, struct err *e)
{
    int r = analysis_check_zone(zone_of(call), e);

    if (r != 0 && !call_input(call, "timezone")->given) {
        return err_set(e, r,
                       "the project's time zone %s is not a name like Europe/Berlin; correct it "
                       "with tallyman project set --timezone",
                       zone_of(call).ptr);
    }
    return r;
}

static int64_t month_start(int64_t day)
{
    char time[TIMEFMT_MS_LEN + 1];

    timefmt_ms(time, (uint64_t)(day > 0 ? day : 0) * DAY_MS);
    return day + 1 - ((time[8] - '0') * 10 + time[9] - '0');
}

/* Day 0 was a Thursday. */
static int64_t week_start(int64_t day)
{
    return day - (day + 3) % 7;
}

/* *last starts as today in UTC. The time zone's today may be the day before or after. */
static int bound_range(const struct call *call, int64_t *last, int64_t *days, struct err *e)
{
    int64_t range = call_input(call, "range")->number, first = month_start(*last - 1);

    if (call_input(call, "from")->given || call_input(call, "to")->given ||
        call_input(call, "days")->given) {
        return err_set(e, ERR_INVALID_REQUEST, "range cannot be combined with from, to or days");
    }
    if (range == RANGE_YESTERDAY) {
        first = --*last;
    } else if (range == RANGE_LAST_WEEK) {
        first = week_start(*last - 1) - 7;
        *last = week_start(*last + 1) - 1;
    } else if (range == RANGE_LAST_MONTH) {
        first = month_start(first - 1);
        *last = month_start(*last + 1) - 1;
    }
    *days = *last - first + 1;
    return 0;
}

static int count_days(const struct call *call, int64_t *last, int64_t *days, struct err *e)
{
    int64_t first = 0;

    *last = (int64_t)(os_clock_real_ms() / DAY_MS);
    if (call_input(call, "range")->given) {
        return bound_range(call, last, days, e);
    }
    int r = read_day(call, "from", &first, e);
    r = r != 0 ? r : read_day(call, "to", last, e);
    *days = call_input(call, "days")->number;
    if (r != 0 || !call_input(call, "from")->given) {
        return r;
    }
    if (call_input(call, "days")->given) {
        return err_set(e, ERR_INVALID_REQUEST, "give either from or days");
    }
    *days = *last - first + 1;
    /* Today in the time zone may be tomorrow in UTC. */
    if (*days < (call_input(call, "to")->given ? 1 : 0)) {
        return err_set(e, ERR_INVALID_REQUEST,
                       call_input(call, "to")->given
                           ? "the first day is after the last day"
                           : "the first day is in the future, so the period needs a last day");
    }
    if (*days > ANALYSIS_DAYS_MAX) {
        return err_set(e, ERR_INVALID_REQUEST, "a period must span 1 to %d days",
                       ANALYSIS_DAYS_MAX);
    }
    return 0;
}

static int keep(struct call *call, struct slice *out, struct err *e)
{
    struct slice sql = buf_slice(&call->scratch);

    *out = (struct slice){call->scratch.failed ? NULL : arena_copy(call->arena, sql), sql.len};
    buf_free(&call->scratch);
    return out->ptr != NULL ? 0 : err_set(e, ERR_NO_MEMORY, "out of memory for the query");
}

static void put_period(struct call *call, int64_t days, bool is_month, int64_t unit)
{
    const struct input *from = call_input(call, "from"), *to = call_input(call, "to");
    char first[48], last[80], limit[24];

    (void)snprintf(limit, sizeof limit, "%lld", (long long)call_input(call, "limit")->number);
    if (to->given) {
        (void)snprintf(last, sizeof last, "toDate('%s')", to->text.ptr);
    } else if (call_input(call, "range")->given) {
        (void)snprintf(last, sizeof last, "%s", range_ends[call_input(call, "range")->number]);
    } else {
        (void)snprintf(last, sizeof last, "greatest(toDate(now(), zone), %s)",
                       from->given ? "first_day" : "toDate(0)");
    }
    if (from->given) {
        (void)snprintf(first, sizeof first, "toDate('%s')", from->text.ptr);
    } else if (is_month) {
        (void)snprintf(first, sizeof first, "toStartOfMonth(last_day)");
    } else if (call_input(call, "range")->number == RANGE_LAST_WEEK) {
        (void)snprintf(first, sizeof first, "toMonday(last_day)");
    } else {
        (void)snprintf(first, sizeof first, "last_day - %lld", (long long)days - 1);
    }
    const struct sql_scope scope = {
        analysis_sql,
        SQL_VALUES(
            {"first day", .sql = first}, {"last day", .sql = last}, {"limit", .sql = limit},
            {"interval number", .sql = intervals[unit].number},
            {"interval start", .sql = intervals[unit].start},
            {"partial days", .sql = unit >= INTERVAL_WEEK ? "{{days of a cut interval}}" : "NULL"}),
        NULL};
    sql_expand(&call->scratch, "{{period}}", &scope);
    buf_put_char(&call->scratch, '\n');
}

static int put_selection(struct call *call, const struct input *tests, struct err *e)
{
    static const char *const subjects[EXCLUSION_COUNT] = {
        [EXCLUDED_HOSTS] = "host", [EXCLUDED_PATHS] = "path", [EXCLUDED_COUNTRIES] = "country"};
    struct analysis *a = call->state;
    const char *stored = call_project(call)->exclude;
    struct slice rules = slice_cstr(stored != NULL ? stored : "{}");
    struct buf excluded[EXCLUSION_COUNT] = {{0}}, profile = {0};
    int r = 0;

    if (filter_read_exclusions(call, rules, NULL, excluded, e) != 0) {
        r = err_set(e, ERR_CONFLICT,
                    "cannot read the project's exclusions; set them again with tallyman project "
                    "set --exclude");
    } else if (tests->given) {
        r = filter_put_profile(call, &profile, FILTER_ALL, tests->text, e);
    }
    for (size_t i = 0; i < EXCLUSION_COUNT; i++) {
        a->excludes[i] = excluded[i].len != 0;
        if (a->excludes[i] && i == EXCLUDED_PERSONS) {
            buf_printf(&profile, "%sNOT (%.*s)", profile.len != 0 ? " AND " : "",
                       (int)excluded[i].len, excluded[i].ptr);
        } else if (a->excludes[i]) {
            buf_printf(&call->scratch, "text -> %.*s AS is_excluded_%s,\n", (int)excluded[i].len,
                       excluded[i].ptr, subjects[i]);
        }
        buf_free(&excluded[i]);
    }
    a->tests_profiles = profile.len != 0;
    if (a->tests_profiles) {
        buf_printf(&call->scratch, "profile -> %.*s AS is_kept_profile,\n", (int)profile.len,
                   profile.ptr);
    }
    call->scratch.failed |= profile.failed;
    buf_free(&profile);
    return r;
}

/* Completes the report's `period` in call->scratch, and writes what it keeps of the parts. */
static int select_events(struct call *call, const struct input *person_filters, struct err *e)
{
    struct analysis *a = call->state;
    int r = put_selection(call, person_filters, e);

    r = r != 0 ? r : analysis_put_page_groups(call, &call->scratch, e);
    r = r != 0 ? r : keep(call, &a->report.period, e);
    if (r == 0 && (a->excludes[EXCLUDED_HOSTS] || a->excludes[EXCLUDED_PATHS] ||
                   a->excludes[EXCLUDED_COUNTRIES])) {
        const char *stored =
            a->excludes[EXCLUDED_PATHS] ? "{{parts without paths}}" : "{{whole parts}}";

        r = analysis_write(call, NULL, stored, NULL, &a->report.kept_parts, e);
        r = r != 0 ? r
                   : analysis_write(call, NULL, "{{whole parts}}", NULL, &a->report.kept_events, e);
    }
    return r;
}

int analysis_read_exclusions(struct call *call, struct err *e)
{
    return select_events(call, &(struct input){0}, e);
}

int analysis_refuse_viewer(const struct call *call, const char *what, struct err *e)
{
    return caller_is_viewer(call->caller)
               ? err_set(e, ERR_FORBIDDEN, "%s needs the scope query:read", what)
               : 0;
}

static int check_rights(const struct call *call, struct err *e)
{
    static const struct {
        const char *field, *action;
    } closed[] = {{"person_filters", "reading profile values"},
                  {"person_breakdown", "reading profile values"},
                  {"list_dropped", "listing persons"},
                  {"list_persons", "listing persons"},
                  {"sum", "measuring a property"},
                  {"exact", "counting exactly"},
                  {"count_by", "counting accounts"}};

    for (const struct field *f = call->op->input; f->name != NULL; f++) {
        const struct input *input = call_input(call, f->name);
        bool used = f->type == FIELD_BOOL ? input->number != 0
                                          : input->given && !slice_eq(input->text, SLICE("{}"));

        for (size_t i = 0; used && i < sizeof closed / sizeof *closed; i++) {
            if (strcmp(f->name, closed[i].field) == 0 &&
                analysis_refuse_viewer(call, closed[i].action, e) != 0) {
                return e->code;
            }
        }
    }
    return 0;
}

int analysis_begin(struct call *call, int64_t intervals_max, int64_t periods, struct err *e)
{
    struct analysis *a = call->state;
    int64_t last = 0, days = 0;
    int r = check_rights(call, e);

    r = r != 0 ? r : count_days(call, &last, &days, e);
    r = r != 0 ? r : check_zone_of(call, e);
    if (r != 0) {
        return r;
    }
    int64_t unit = intervals_max != 0 ? call_input(call, "interval")->number
                                      : analysis_unit_of(call_input(call, "breakdown")->text);
    bool is_month = call_input(call, "range")->number >= RANGE_THIS_MONTH;
    if (intervals_max != 0 && (is_month ? 31 : days) * 24 > intervals_max * intervals[unit].hours) {
        return err_set(e, ERR_INVALID_REQUEST,
                       "the period has more than %lld %ss; shorten it or choose a longer interval",
                       (long long)intervals_max, analysis_intervals[unit]);
    }
    /* Another time zone shifts the days by less than one, and its today by up to one more. */
    int64_t margin = call_input(call, "to")->given ? 1 : 2;
    margin *= !slice_eq(zone_of(call), SLICE("UTC"));
    /* ClickHouse's clock says which day is today, and can differ from this one. */
    int64_t skew = !call_input(call, "to")->given;
    a->report =
        (struct query_report){.since_s = (last + 1 - periods * (days + margin) - skew) * DAY_S,
                              .until_s = (last + 1 + margin + skew) * DAY_S,
                              .cost = 1,
                              .exact = call_input(call, "exact")->number != 0};
    (void)snprintf(a->report.zone, sizeof a->report.zone, "%s", zone_of(call).ptr);
    put_period(call, days, is_month, unit);
    return select_events(call, call_input(call, "person_filters"), e);
}

int analysis_write(struct call *call, const char *file, const char *sql,
                   const struct sql_value *values, struct slice *out, struct err *e)
{
    const struct analysis *a = call->state;
    bool hosts = a->excludes[EXCLUDED_HOSTS], paths = a->excludes[EXCLUDED_PATHS];
    bool countries = a->excludes[EXCLUDED_COUNTRIES];
    /* A search in `properties` would keep a statement from using property columns. */
    const struct sql_scope of_events = {
        nullptr,
        SQL_VALUES({"zone if needed",
                    .sql = a->reads_country || countries ? "{{zone of the device}}" : "''"},
                   {"system if needed", .sql = a->reads_system ? "{{system of an app}}" : "''"},
                   {"mentions $geoip_disable", .sql = "1"}, {"mentions $os_name", .sql = "1"}),
        &derived_from_json};
    const struct sql_scope shared = {
        analysis_sql,
        SQL_VALUES({"host is kept", .sql = hosts ? "NOT is_excluded_host(site)" : "1"},
                   {"address is kept", .sql = paths ? "NOT is_excluded_path(address)" : "1"},
                   {"and country is kept",
                    .sql = countries ? " AND NOT is_excluded_country({{country code}})" : ""},
                   {"sourced parts", .sql = hosts || paths ? "{{parts with entries}}" : "parts"},
                   {"rows", .sql = hosts || paths ? "{{tracked with entries}}" : "tracked"},
                   {"profile is kept", .sql = a->tests_profiles ? "{{profile test}}" : "1"},
                   {"times of rows", .sql = "tracked"}, {"stream", .sql = "stream"},
                   {"masked", .sql = analysis_mask_function(call)}),
        &of_events};

    sql_expand(&call->scratch, sql, &(struct sql_scope){file, values, &shared});
    return keep(call, out, e);
}

int analysis_run(struct call *call, struct err *e)
{
    struct analysis *a = call->state;
    struct slice sql = a->report.on_events.len != 0 ? a->report.on_events : a->report.on_parts;
    const struct query_request request = {.sql = sql,
                                          .report = &a->report,
                                          .plan = &a->plan,
                                          .max_age = call_input(call, "max_age_seconds")};

    return manage_query_submit(call, &request, e);
}

struct json_iter analysis_rows(const struct call *call)
{
    struct slice data;

    return json_iter_array(
        json_member(buf_slice(&call->scratch), SLICE("data"), &data) ? data : SLICE("[]"));
}

void analysis_put_delivery(struct call *call)
{
    struct slice delivery;

    if (json_member(buf_slice(&call->scratch), SLICE("delivery"), &delivery)) {
        jw_raw(call->out, "delivery", delivery);
    }
}

const struct field *analysis_put_columns(struct buf *out, const struct field *member,
                                         struct slice row, const char *const *columns)
{
    for (; *columns != NULL; columns++, member++) {
        struct slice value;

        if (!json_member(row, slice_cstr(*columns), &value)) {
            value = SLICE("null");
        }
        if (!member->optional || json_type_of(value) != JSON_NULL) {
            jw_raw(out, member->name, value);
        }
    }
    return member;
}

void analysis_put_statement(struct call *call)
{
    const struct analysis *a = call->state;
    struct buf sql = {0};
    char share[32];

    if (!caller_is_viewer(call->caller)) { /* it has the exclusions' profile values */
        struct report_plan plan = a->plan;

        plan.share = plan.source == FROM_VISITS ? 1 : plan.share;
        plan.earliest_day = 0; /* it may be run later, or for another period */
        query_report_put(&sql, &a->report, &plan, NULL);
    }
    call->out->failed |= sql.failed;
    jw_text(call->out, "sql", buf_slice(&sql));
    buf_free(&sql);
    analysis_put_delivery(call);
    (void)snprintf(share, sizeof share, "%.12g", 1.0 / a->plan.share);
    jw_raw(call->out, "sample_share", slice_cstr(share));
    jw_array(call->out, "exclusions");
    for (size_t i = 0; i < EXCLUSION_COUNT; i++) {
        if (a->excludes[i]) {
            jw_cstr(call->out, NULL, exclusion_names[i]);
        }
    }
    jw_end_array(call->out);
    jw_time(call->out, "made_at", (int64_t)os_clock_real_ms());
}
