/* The traffic report: two periods and all top lists in one statement.
 *
 * It scans `activity` (activity_schema.h) three times: for the intervals, for pages and event
 * names, and for sessions and their origins. A filter adds up to two scans, which find the sessions
 * and the persons to keep.
 *
 * The time goes to what is done for each row. So persons and sessions are 64-bit hashes, and an
 * origin is one string that is parsed only after grouping. */
#include "api/operations/analysis.h"

#include "events/clickhouse/statement.h"
#include "events/schema/activity_schema.h"

#define INTERVALS_MAX 1000

#define FILTER_NAME(n, filter, list, property, context) filter,
#define FILTER_TEXT(n, filter, list, property, context) filter ", "
#define LIST_NAME(n, filter, list, property, context)   "'" list "', "
#define FILTER_NAMES                                    "page, " ORIGINS(FILTER_TEXT) "event"
static const char *const filter_names[] = {"page", ORIGINS(FILTER_NAME) "event"};
enum { FILTER_PAGE, FILTER_EVENT = sizeof filter_names / sizeof *filter_names - 1, FILTER_COUNT };

// clang-format off

/* While the period is running, the one before is cut at the end of the same quarter of an hour. */
static const char periods_sql[] =
    "first_day - (last_day - first_day + 1) AS earlier_day, toDateTime(now(), zone) AS present,\n"
    "if(present >= since AND present < until,\n"
    "  toStartOfFifteenMinutes(addDays(present, earlier_day - first_day)) + 900, since) AS cut,\n"
    "t -> toDateTime64(t, 6) AS exactly,\n"
    "o -> splitByChar('\\xFF', origin_text(o)) AS parts_of,\n"
    "(p, n) -> if(JSONExtractString(p[n]) = '', p[n + 7], JSONExtractString(p[n])) "
    "AS origin_part,\n";

/* A person has another hash in each period. A stream is a session, or the `timed` events of one
 * device. A slot is an interval and its period. */
static const char seen_sql[] =
    "seen AS (SELECT timestamp >= exactly(since) AS recent, "
    "toUnixTimestamp64Micro(timestamp) AS micros,\n"
    "  if(recent, interval_of(timestamp, first_day), interval_of(timestamp, earlier_day)) * 2 "
    "+ recent AS slot,\n"
    "  actor + recent AS person, intHash64(person) + session_key AS stream,\n"
    "  views > 0 AS viewed, began, ended, timed, sent, views, titles, "
    "origin_key AS origin FROM activity\n"
    "  WHERE timestamp >= exactly(toDateTime(earlier_day, zone)) AND timestamp < exactly(until)\n"
    "    AND (recent OR timestamp < exactly(cut))),\n";

/* One row for each session, where `visit` is (slot of its first counted view, counted views,
 * origin, times of its rows if it is timed). Rows can overlap in time, so a pause is found by
 * sorting their beginnings and their ends separately. */
#define VISITS(rows, counted)                                                                      \
    "(SELECT stream, who, arrayJoin(if(empty(steps), [(opened, n, entry, [])], arrayMap(s -> (\n"  \
    "    arrayFirst(x -> x.3 > 0, s).4, arraySum(x -> toUInt64(x.3), s), "                         \
    "arrayFirst(x -> x.2, s).5, s.1),\n"                                                           \
    "    arraySplit((x, b, e) -> b - e > 1800000000, arraySort(x -> x.1, steps), "                 \
    "arraySort(steps.6),\n      arrayRotateRight(arraySort(steps.7), 1))))) AS visit\n"            \
    "  FROM (SELECT stream, any(person) AS who, minIf(slot, " counted " > 0) AS opened, "          \
    "sum(" counted ") AS n,\n"                                                                     \
    "    argMinIf(origin, micros, viewed) AS entry,\n"                                             \
    "    groupArrayIf((micros, viewed, " counted ", slot, origin, began, ended), timed) AS steps\n"\
    "    FROM " rows " WHERE viewed OR timed GROUP BY stream))"

/* A mark identifies a session, or one row of a timed stream. As scalars, the two arrays are
 * computed only once. */
static const char kept_marks_sql[] =
    "(SELECT groupArrayArray(if(empty(visit.4), [stream], "
    "arrayMap(t -> cityHash64(stream, t), visit.4))) FROM\n  "
    VISITS("seen", "views") "\n  WHERE visit.2 > 0";
#define MARK_IS_KEPT \
    " * (if(timed, cityHash64(stream, micros), stream) IN (SELECT arrayJoin(kept_marks)))"
#define ROW \
    "recent, micros, slot, person, stream, viewed, began, ended, timed, sent, titles, origin"

/* Each branch yields groups of one kind, with their persons, views or events (n), all events (m),
 * and the keys (list, value, k) of the result's rows to which they add. The periods are lists too,
 * where k is 0 for the totals and then counts the intervals. */
static const char groups_sql[] =
    "s -> arrayMap(k -> (if(s % 2, 'current', 'previous'), '', k), [0, intDiv(s, 2) + 1]) "
    "AS keys_of,\n"
    "by_slot AS (SELECT if(cell % 2, 'views', 'others') AS kind, "
    "arrayReduce('groupArrayState', groupUniqArray(person)) AS people,\n"
    "  sum(counted) AS n, sum(sent) AS m, keys_of(intDiv(cell, 2)) AS keys\n"
    "  FROM tracked GROUP BY slot * 2 + (counted > 0) AS cell),\n"
    "by_title AS (SELECT 'title' AS kind, groupArrayState(person) AS people, "
    "count() AS n, 0 AS m,\n"
    "  [(if(startsWith(title, 'p'), 'pages', 'events'), substring(title, 2), 0)] AS keys\n"
    "  FROM tracked ARRAY JOIN titles AS title WHERE recent AND listed GROUP BY title),\n"
    "by_session AS (SELECT if(grouping(parts) = 0, 'origin', 'starts') AS kind, "
    "groupArrayState(who) AS people,\n"
    "  if(kind = 'starts', count(), sum(visit.2)) AS n, 0 AS m, "
    "if(kind = 'starts', keys_of(opening), arrayMap((list, i) ->\n"
    "    (list, origin_part(parts_of(parts), i), 0), "
    "[" ORIGINS(LIST_NAME) "''], range(1, 9))) AS keys\n"
    "  FROM " VISITS("tracked", "counted") " WHERE visit.2 > 0\n"
    "  GROUP BY GROUPING SETS ((visit.1 AS opening),\n"
    "    (if(visit.1 % 2, visit.3, defaultValueOfArgumentType(visit.3)) AS parts))),\n"
    "blanks AS (SELECT 'blank' AS kind, groupArrayState(toUInt64(0)) AS people, 0 AS n, 0 AS m, "
    "arrayConcat(\n"
    "  arrayMap(k -> ('current', '', k), range(interval_of(until - 1, first_day) + 2)),\n"
    "  arrayMap(k -> ('previous', '', k), range(interval_of(since - 1, earlier_day) + 2))) "
    "AS keys),\n";

#define GROUPS(branch) "SELECT kind, people, n, m, keys FROM " branch

/* Collecting persons in arrays and counting them once is much faster than merging sets. */
static const char report_sql[] =
    "totals AS (SELECT key.1 AS list, key.2 AS item, key.3 AS k,\n"
    "  arrayUniq(groupArrayMergeIf(people, kind IN ('views', 'origin', 'title'))) AS visitors,\n"
    "  sumIf(n, kind IN ('views', 'origin', 'title')) AS amount, "
    "sumIf(n, kind = 'starts') AS session_count,\n"
    "  arrayUniq(groupArrayMergeIf(people, kind IN ('views', 'others'))) AS person_count, "
    "sum(m) AS event_count\n"
    "  FROM (" GROUPS("by_slot") " UNION ALL " GROUPS("by_title") "\n"
    "    UNION ALL " GROUPS("by_session") " UNION ALL " GROUPS("blanks") ")\n"
    "  ARRAY JOIN keys AS key WHERE list IN ('current', 'previous') OR (list != '' AND item != '') "
    "GROUP BY list, item, k)\n"
    "SELECT list, if(k = 0, item, start_of(k - 1, if(list = 'current', first_day, earlier_day))) "
    "AS value,\n"
    "  visitors, amount, session_count, person_count, event_count,\n"
    "  if(list = 'previous', earlier_day, first_day) AS first_date, "
    "if(list = 'previous', first_day - 1, last_day) AS last_date,\n"
    "  if(list = 'previous' AND cut < since, formatDateTime(cut, '%F %T', zone), NULL) "
    "AS counted_until\n"
    "FROM totals ORDER BY list, k, visitors DESC, amount DESC, item LIMIT wanted BY list, k";
// clang-format on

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

/* Defines kept_marks and returns true, if an origin is filtered. */
static bool put_kept_marks(struct buf *sql, const struct slice *filters)
{
    bool filtered = false;

    for (size_t i = FILTER_PAGE + 1; i < FILTER_EVENT; i++) {
        if (filters[i].ptr != NULL) {
            buf_printf(sql, "%s AND origin_part(parts_of(visit.3), %zu) = ",
                       filtered ? "" : kept_marks_sql, i);
            statement_put_string(sql, filters[i]);
            filtered = true;
        }
    }
    buf_put_cstr(sql, filtered ? ") AS kept_marks,\n" : "");
    return filtered;
}

static void put_title(struct buf *sql, char kind, struct slice text, const char *name)
{
    if (text.ptr != NULL) {
        buf_printf(sql, "concat('%c', ", kind);
        statement_put_string(sql, text);
        buf_printf(sql, ") AS %s,\n", name);
    }
}

/* `tracked` has the rows of the persons who pass the filters, with the number of views that pass as
 * `counted`. A title is `listed` unless it is of a view that does not pass. */
static void put_tracked(struct buf *sql, const struct slice *filters)
{
    bool by_page = filters[FILTER_PAGE].ptr != NULL, by_event = filters[FILTER_EVENT].ptr != NULL;
    bool by_origin = put_kept_marks(sql, filters), by_view = by_origin || by_page;

    put_title(sql, 'p', filters[FILTER_PAGE], "kept_page");
    put_title(sql, 'e', filters[FILTER_EVENT], "kept_event");
    buf_printf(sql, "%s%s AS listed,\n", by_view ? "startsWith(title, 'e') OR counted > 0" : "true",
               by_page ? " AND title = kept_page" : "");
    buf_printf(sql,
               "marked AS (SELECT " ROW ",\n  %s%s AS counted FROM seen),\n"
               "tracked AS (SELECT " ROW ", counted FROM marked",
               by_page ? "countEqual(titles, kept_page)" : "views", by_origin ? MARK_IS_KEPT : "");
    if (by_view || by_event) {
        buf_printf(sql,
                   " WHERE person IN (SELECT arrayJoin((SELECT groupArray(person)\n"
                   "  FROM (SELECT person FROM marked GROUP BY person HAVING %s AND %s))))",
                   by_view ? "max(counted) > 0" : "true",
                   by_event ? "max(has(titles, kept_event))" : "true");
    }
    buf_put_cstr(sql, "),\n");
}

static int query_traffic(struct call *call, struct err *e)
{
    struct slice filters[FILTER_COUNT] = {{0}};
    int r = read_filters(call, filters, e);

    r = r != 0 ? r : analysis_put_intervals(call, INTERVALS_MAX, e);
    if (r != 0) {
        return r;
    }
    buf_put_cstr(&call->scratch, periods_sql);
    buf_put_cstr(&call->scratch, ACTIVITY_SQL);
    buf_put_cstr(&call->scratch, seen_sql);
    put_tracked(&call->scratch, filters);
    buf_put_cstr(&call->scratch, groups_sql);
    buf_put_cstr(&call->scratch, report_sql);
    return analysis_run_on_summaries(call, e);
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
#define ORIGIN_FIELD(n, filter, list, property, context) \
    LIST_FIELD(list, "By the " property " of each session's first view"),

static const struct field point[] = {
    FIELD(TEXT, "start", "The interval's first day, or for an hour its local time"), COUNT_FIELDS,
    {0}};
static const struct field period[] = {
    FIELD(TEXT, "from", "The first day"), FIELD(TEXT, "to", "The last day"),
    FIELD(TEXT, "until", "While the period is running, the one before is counted only up to this "
          "local time", .nullable = true), COUNT_FIELDS,
    FIELD(OBJECTS, "series", "Every interval", .members = point), {0}};
static const struct field entry[] = {
    FIELD(TEXT, "value", "Can be passed as a filter"), FIELD(INT, "visitors", "Persons"),
    FIELD(INT, "count", "Views, or in the list events, events"), {0}};

const struct operation traffic_operations[] = {
    {.id = "get-traffic", .summary = "Show visitors, views, sessions and their top lists",
     .method = HTTP_POST, .path = PROJECT_PATH "/traffic", .status = 200,
     .command = "analyze traffic",
     .access = ACCESS_PROJECT, .scopes = SCOPE_QUERY_READ, .effect = EFFECT_READ,
     .input = FIELDS(PERIOD_FIELDS, INTERVAL_FIELD,
                     FIELD(OBJECT, "filters", "A value for any of " FILTER_NAMES
                           ", exactly as listed: {\"country\":\"DE\"}", .optional = true),
                     TOP_FIELD("Maximum rows of each list")),
     .output = FIELDS(FIELD(OBJECT, "current", "The period", .members = period),
                      FIELD(OBJECT, "previous", "As many days before it", .members = period),
                      LIST_FIELD("pages", "By path, most visitors first"), ORIGINS(ORIGIN_FIELD)
                      LIST_FIELD("events", "Events other than views, by name"), STATEMENT_FIELDS),
     .state_size = sizeof(struct analysis), .prepare = query_traffic, .reply = send_traffic},
    {0}};
// clang-format on
