/* ClickHouse does all the arithmetic of time zones; this file only bounds the period. */
#include "api/operations/analysis.h"

#include <stdio.h>

#include "api/api_query.h"
#include "base/timefmt.h"
#include "events/schema/activity_schema.h"
#include "events/schema/sql.h"
#include "os/os.h"

#define DAY_MS 86400000

const char *const analysis_intervals[] = {"hour", "day", "week", "month", NULL};

/* Hours count from local midnight, so a day has 23 or 25 when the clocks change. */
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

static const struct {
    const char *key, *sql;
} segment_properties[] = {{"$current_url", IN_CONTEXT("'page', 'url'")},
                          {"$pathname", CONTEXT_PATH},
                          {"$referrer", CONTEXT_REFERRER},
                          {"$referring_domain", CONTEXT_DOMAIN},
                          {"$os", IN_CONTEXT("'os', 'name'")},
                          {"$device_type", CONTEXT_DEVICE},
                          {"utm_source", CONTEXT_SOURCE},
                          {"utm_medium", CONTEXT_MEDIUM},
                          {"utm_campaign", CONTEXT_CAMPAIGN}};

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

/* ClickHouse would also take the path of a file. */
static bool is_zone_name(struct slice name)
{
    static const char allowed[] =
        "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789_+-/";

    return name.ptr[0] >= 'A' && name.ptr[0] <= 'Z' && strspn(name.ptr, allowed) == name.len;
}

static int count_days(const struct call *call, int64_t *days, struct err *e)
{
    struct analysis *a = call->state;
    int64_t first = 0, last = (int64_t)(os_clock_real_ms() / DAY_MS);
    int r = read_day(call, "from", &first, e);

    r = r != 0 ? r : read_day(call, "to", &last, e);
    *days = call_input(call, "days")->number;
    a->last_day = last;
    a->days = *days;
    if (r != 0 || !call_input(call, "from")->given) {
        return r;
    }
    if (call_input(call, "days")->given) {
        return err_set(e, ERR_INVALID_REQUEST, "give either from or days");
    }
    a->days = *days = last - first + 1;
    /* Today in the time zone may be tomorrow in UTC. */
    if (*days < (call_input(call, "to")->given ? 1 : 0)) {
        return err_set(e, ERR_INVALID_REQUEST, "from must not be after %s",
                       call_input(call, "to")->given ? "to" : "today, unless you also give to");
    }
    if (*days > ANALYSIS_DAYS_MAX) {
        return err_set(e, ERR_INVALID_REQUEST, "from and to must span 1 to %d days",
                       ANALYSIS_DAYS_MAX);
    }
    return 0;
}

int analysis_put_period(struct call *call, int64_t *days, struct err *e)
{
    const struct input *from = call_input(call, "from"), *to = call_input(call, "to");
    struct slice zone = call_input(call, "timezone")->text;
    struct buf *sql = &call->scratch;
    int r = count_days(call, days, e);

    if (r != 0) {
        return r;
    }
    if (!is_zone_name(zone)) {
        return err_set(e, ERR_INVALID_REQUEST, "timezone must be a name like Europe/Berlin or UTC");
    }
    buf_printf(sql, "WITH '%s' AS zone, ", zone.ptr);
    if (to->given) {
        buf_printf(sql, "toDate('%s') AS last_day, ", to->text.ptr);
    } else {
        buf_printf(sql, "greatest(toDate(now(), zone), %s) AS last_day, ",
                   from->given ? "first_day" : "toDate(0)");
    }
    if (from->given) {
        buf_printf(sql, "toDate('%s') AS first_day,\n", from->text.ptr);
    } else {
        buf_printf(sql, "last_day - %lld AS first_day,\n", (long long)*days - 1);
    }
    buf_printf(sql,
               "toDateTime(first_day, zone) AS since, toDateTime(last_day + 1, zone) AS until, "
               "%lld AS wanted,\n",
               (long long)call_input(call, "limit")->number);
    return 0;
}

int analysis_put_intervals(struct call *call, int64_t intervals_max, struct err *e)
{
    int64_t unit = call_input(call, "interval")->number, days = 0;
    int r = analysis_put_period(call, &days, e);

    if (r == 0 && days * 24 > intervals_max * intervals[unit].hours) {
        return err_set(e, ERR_INVALID_REQUEST,
                       "the period has more than %lld %ss; shorten it or choose a longer interval",
                       (long long)intervals_max, analysis_intervals[unit]);
    }
    buf_printf(&call->scratch,
               "(t, d) -> toUInt32(%s) AS interval_of,\n"
               "(n, d) -> %s AS start_of,\n"
               "a -> mapFromArrays(a, arrayWithConstant(length(a), 1)) AS tally,\n"
               "(m, n) -> mapValues(mapSort(mapUpdate(mapFromArrays(range(toUInt32(n)), "
               "arrayWithConstant(n, toUInt64(0))), m))) AS filled,\n",
               intervals[unit].number, intervals[unit].start);
    return r;
}

static void put_extract(struct buf *sql, struct slice key)
{
    buf_put_cstr(sql, "JSONExtractString(properties, ");
    sql_put_string(sql, key);
    buf_put_char(sql, ')');
}

static const char *context_sql(struct slice key)
{
    for (size_t i = 0; i < sizeof segment_properties / sizeof *segment_properties; i++) {
        if (slice_eq(key, slice_cstr(segment_properties[i].key))) {
            return segment_properties[i].sql;
        }
    }
    return NULL;
}

void analysis_put_property(struct call *call, struct slice key)
{
    struct buf *sql = &call->scratch;
    const char *fallback = context_sql(key);

    if (fallback == NULL) {
        put_extract(sql, key);
        return;
    }
    /* Behind AND, the property would be extracted lazily, which is much slower. */
    buf_put_cstr(sql, "if(empty(");
    put_extract(sql, key);
    buf_printf(sql, ") AND context != '{}', %s, ", fallback);
    put_extract(sql, key);
    buf_put_char(sql, ')');
}

int analysis_read_filter(struct call *call, struct slice *name, struct slice *value, struct err *e)
{
    if (json_type_of(*value) != JSON_STRING) {
        return err_set(e, ERR_INVALID_REQUEST,
                       "a filter's value must be a string, such as \"pro\", \"42\" or \"true\"");
    }
    int r = call_unescape(call, slice_of(name->ptr - 1, name->len + 2), name, e);
    return r != 0 ? r : call_unescape(call, *value, value, e);
}

static int run(struct call *call, struct slice parameters, struct err *e)
{
    struct analysis *a = call->state;
    struct slice sql = buf_slice(&call->scratch);

    a->sql = (struct slice){call->scratch.failed ? NULL : arena_copy(call->arena, sql), sql.len};
    if (a->sql.ptr == NULL) {
        return err_set(e, ERR_NO_MEMORY, "out of memory for the query");
    }
    return manage_query_submit(call,
                               &(struct query_request){.sql = a->sql, .parameters = parameters}, e);
}

int analysis_run(struct call *call, struct err *e)
{
    return run(call, SLICE(""), e);
}

/* The margins are a day for the time zone's offset, and a day by which its today can differ. */
int analysis_run_on_summaries(struct call *call, struct err *e)
{
    const struct analysis *a = call->state;
    long long margin = call_input(call, "to")->given ? 1 : 2;
    char parameter[64] = "";

    if (!call->m->query.outside) {
        (void)snprintf(parameter, sizeof parameter, ACTIVITY_DAYS_PARAMETER "=%lld-%lld",
                       a->last_day - 2 * a->days + 1 - margin, a->last_day + margin);
    }
    return run(call, slice_cstr(parameter), e);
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

void analysis_put_statement(struct call *call)
{
    const struct analysis *a = call->state;

    jw_text(call->out, "sql", a->sql);
    analysis_put_delivery(call);
}
