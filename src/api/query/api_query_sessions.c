/* Runs a report, or a query of the view `sessions`, on the session table where it can. The
 * statement on the events gives the same result, and is run after any failure but a limit. */
#include <stdio.h>

#include "api/query/api_query.h"
#include "base/log.h"
#include "events/clickhouse/script.h"
#include "events/engine/library.h"
#include "events/query/session_sql.h"
#include "events/schema/derived.h"
#include "events/schema/property_schema.h"
#include "events/table/sessions/session_table.h"
#include "os/os.h"
#include "os/tzdata.h"

/* A report reads all persons up to this many events for each thread and millisecond of its time
 * limit, and beyond that a sample with a quarter as many. A rare event is always counted. */
#define EVENTS_PER_MS     2200u
#define SAMPLE_MARGIN     4u
#define RARE              8u
#define RETRY_SHARE       8u      /* times smaller, if the limit is met after all */
#define SAMPLE_EVENTS_MIN 500000u /* with fewer, the size was not why a limit was met */
#define SHARE_MAX         4096u

#define MAY_BE_SAMPLED \
    "(sender % share = 0 OR sender IN (SELECT sender FROM links)) AND {{near the period}}"

#define VIEW_RETRY_NS (600 * NS_PER_S)
static _Atomic uint64_t view_retry_ns;

static struct query_table *query_table_of(const struct manage_query *q)
{
    return q->m->clickhouse != NULL ? q->m->clickhouse->query_table : NULL;
}

/* Runs `sql` in place of q->sql, and frees it. True if that is the outcome to report. */
static bool try_stored(struct manage_query *q, struct buf *sql, const struct session_source *source)
{
    struct buf original = q->sql;

    q->sql = *sql;
    *sql = (struct buf){0};
    manage_query_execute(q);
    buf_free(&q->sql);
    q->sql = original;
    q->engine_ms = 0; /* it asks for no property columns */
    if (q->damaged) {
        session_table_suspect(query_table_of(q));
    }
    return (q->code == 0 || q->code == ERR_QUERY_LIMIT) &&
           session_table_held(query_table_of(q), source);
}

void query_report_put(struct buf *sql, const struct query_report *report,
                      const struct session_source *source)
{
    bool sampled = report->share > 1;
    /* Without a condition of their own, the shards would send all parts to the first one. */
    bool source_samples = sampled && report->on_shards && source != NULL && source->reads_table;
    bool on_events = source == NULL && report->on_events.len != 0;
    struct slice kept =
        source != NULL && source->stored != 0 ? report->kept_parts : report->kept_events;
    struct buf columns = {0};
    char share[16], period[128];
    const struct sql_scope view = {
        NULL,
        SQL_VALUES({"event parts",
                    .sql = "SELECT {{part columns}} FROM " PROPERTY_DATABASE "." EVENT_PARTS_VIEW}),
        &derived_from_column_view};
    const struct sql_scope *of_source = report->uses_view ? &view : view.outer;
    const struct sql_scope scope = {
        NULL,
        SQL_VALUES({"share", .sql = share}, {"part columns", .text = &columns},
                   {"near the period", .sql = period},
                   {"and is wanted", .sql = source_samples ? " AND " MAY_BE_SAMPLED : ""},
                   {"source", .sql = source != NULL ? source->sql.ptr : "{{event parts}}"}),
        source != NULL ? of_source : &derived_from_one_parse};

    (void)snprintf(share, sizeof share, "%u", report->share);
    int n = snprintf(period, sizeof period, "began < toDateTime64(%lld, 6)",
                     (long long)report->until_s);
    if (report->since_s > SESSION_TIME_MIN) {
        (void)snprintf(period + n, sizeof period - (size_t)n, " AND began >= toDateTime64(%lld, 6)",
                       (long long)report->since_s);
    }
    sql_expand(sql, "{{person links}}\n", &scope);
    buf_printf(sql, "'%s%s' AS zone, ", report->uses_system_zone ? "file:" : "", report->zone);
    buf_put_slice(sql, report->period);
    if (!on_events || report->joins_parts) {
        derived_put_columns(&columns, report->columns, kept);
        buf_put_cstr(sql, kept.len != 0 ? "all_parts AS (" : "parts AS (");
        if (sampled && !source_samples) {
            sql_expand(sql, "SELECT * FROM ({{source}})\nWHERE " MAY_BE_SAMPLED, &scope);
        } else {
            sql_expand(sql, "{{source}}", &scope);
        }
        buf_put_cstr(sql, "),\n");
        buf_put_slice(sql, kept);
    }
    /* A sample would scan the whole period at each further mention of its parts. */
    unsigned variant = !report->is_small && !sampled ? REPORT_MANY_PARTS : 0;
    if (source != NULL && report->variants[variant].len != 0) {
        buf_put_slice(sql,
                      report->variants[variant | (source->views_have_ids ? REPORT_NO_PAUSES : 0)]);
    } else {
        buf_put_slice(sql, on_events ? report->on_events : report->on_parts);
    }
    buf_free(&columns);
}

/* An external server's views, or its readers' rights, can be those of an earlier release. Shards
 * can also have the view from the time of one server, which lacks _shard_num. */
static bool give_up_view(struct manage_query *q)
{
    bool unusable = q->clickhouse == CODE_UNKNOWN_TABLE || q->clickhouse == CODE_ACCESS_DENIED ||
                    (q->clickhouse == CODE_UNKNOWN_IDENTIFIER && q->report->on_shards);

    if (!q->report->uses_view || !unusable) {
        return false;
    }
    log_line(LOG_WARN, "query",
             "reports are slower, because they cannot read " EVENT_PARTS_VIEW " (code %d)",
             q->clickhouse);
    q->report->uses_view = false;
    view_retry_ns = os_clock_mono_ns() + VIEW_RETRY_NS;
    return true;
}

static void run_report_once(struct manage_query *q, struct session_source *source)
{
    struct buf sql = {0};

    if (source->sql.len != 0 && q->report->on_parts.len != 0 &&
        (source->stored != 0 || q->report->on_events.len == 0 || q->report->uses_view)) {
        bool done;

        do {
            query_report_put(&sql, q->report, source);
            done = try_stored(q, &sql, source);
        } while (!done && (give_up_view(q) || session_table_read_again(query_table_of(q), source)));
        if (q->code == 0 || manage_query_lacks_grant(q)) {
            query_table_note_reader(query_table_of(q), "readers of reports", q->code != 0);
        }
        if (done) {
            return;
        }
        if (q->clickhouse != 0 && q->clickhouse != CODE_ACCESS_DENIED) {
            log_line(LOG_WARN, "query", "a report failed on the session table with code %d",
                     q->clickhouse);
        }
    }
    buf_free(&q->sql);
    query_report_put(&q->sql, q->report, NULL);
    manage_query_execute(q);
}

static unsigned choose_share(const struct session_source *source, uint64_t events_max)
{
    unsigned share = 1;

    if (source->events > events_max && source->matching > events_max / RARE) {
        while (share < SHARE_MAX && source->events / share > events_max / SAMPLE_MARGIN) {
            share *= 2;
        }
    }
    return share;
}

/* Without a code from ClickHouse, the server's own deadline has passed. */
static bool was_too_large(const struct manage_query *q)
{
    bool slow = q->clickhouse == CODE_TIMEOUT || q->timed_out;
    bool had_longer = manage_query_time_ms(q) > q->m->query.time_ms;

    return q->code == ERR_QUERY_LIMIT &&
           (q->clickhouse == CODE_MEMORY_LIMIT || (slow && !had_longer));
}

/* The embedded engine reads the system's file for the name file:ZONE. An external server has other
 * files, and newer versions refuse that form. */
static bool system_has_newer_zone(const struct manage_query *q)
{
    if (q->m->query.engine_socket == NULL || strcmp(q->report->zone, "UTC") == 0) {
        return false;
    }
    struct tzdata_version installed = tzdata_read_version();
    return strcmp(installed.text, LIBRARY_TZDATA_VERSION) > 0 && tzdata_has_zone(q->report->zone);
}

static void run_report(struct manage_query *q)
{
    struct query_report *report = q->report;
    struct session_source source;
    struct buf matches = {0};

    buf_put_slice(&matches, report->matches);
    const struct session_period period = {
        .project = q->project,
        .since_s = report->since_s,
        .until_s = report->until_s,
        .matches = report->exact || matches.len == 0 ? NULL : &matches,
        .checks_views = report->variants[0].len != 0,
        .events_max = EVENTS_PER_MS * q->m->query.time_ms / report->cost};
    session_table_read(query_table_of(q), &period, &q->m->cancel, &source);
    report->uses_system_zone = system_has_newer_zone(q);
    report->is_small = source.stored < SAMPLE_EVENTS_MIN;
    report->parses_json = source.sql.len == 0;
    report->on_shards = spans_shards(q->m->clickhouse);
    report->uses_view = os_clock_mono_ns() >= view_retry_ns;
    report->share = choose_share(&source, period.events_max * source.threads);
    run_report_once(q, &source);
    if (!report->exact && !report->is_small && was_too_large(q)) {
        report->share *= RETRY_SHARE;
        run_report_once(q, &source);
    }
    buf_free(&matches);
    buf_free(&source.sql);
}

/* A session that meets a condition on its start has a part that began then. */
#define THAT_BEGAN(rows)                              \
    "(SELECT * FROM (" rows ") WHERE session_key IN " \
    "(SELECT session_key FROM ({{starts}}) WHERE {{condition}}))"

static bool run_on_sessions(struct manage_query *q)
{
    const struct session_period all = {q->project, SESSION_TIME_MIN, SESSION_TIME_MAX, NULL, 0,
                                       false};
    struct session_source source = {0};
    struct buf rest = {0}, condition = {0}, columns = {0}, starts = {0}, sql = {0};
    bool done = false;

    if (session_sql_split(buf_slice(&q->sql), &rest, &condition)) {
        session_table_read(query_table_of(q), &all, &q->m->cancel, &source);
    }
    for (bool again = source.sql.len != 0; again;) {
        const struct sql_value *values = SQL_VALUES(
            {"source", .sql = source.sql.ptr}, {"condition", .text = &condition},
            {"rest", .text = &rest}, {"and is wanted", .sql = ""}, {"starts", .text = &starts},
            {"rows", .sql = condition.len != 0 ? THAT_BEGAN("{{source}}") : "({{source}})"},
            {"times of rows",
             .sql = condition.len != 0 ? THAT_BEGAN("{{starts}}") : "({{starts}})"});

        columns.len = starts.len = 0;
        buf_put_cstr(&columns, "project, session_key, timed, began, ended, began AS started_at");
        sql_expand(&starts, source.sql.ptr,
                   &(struct sql_scope){
                       NULL,
                       SQL_VALUES({"part columns", .text = &columns}, {"and is wanted", .sql = ""}),
                       &derived_from_column_view});
        sql_expand(&sql, "WITH sessions AS ({{sessions}}){{rest}}",
                   &(struct sql_scope){NULL, values, &derived_from_column_view});
        done = try_stored(q, &sql, &source);
        again = !done && session_table_read_again(query_table_of(q), &source);
    }
    buf_free(&source.sql);
    buf_free(&rest);
    buf_free(&condition);
    buf_free(&columns);
    buf_free(&starts);
    return done;
}

void manage_query_choose(struct manage_query *q)
{
    if (q->report != NULL) {
        run_report(q);
    } else if (!run_on_sessions(q)) {
        manage_query_execute(q);
    }
}
