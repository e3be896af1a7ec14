/* How a report runs: first_plan chooses a source and a sample, and next_plan what to try after a
 * failure. The statement on the events gives the same result as that on the session table, and is
 * run after any failure but a limit. That on the table of visits is approximate, and any failure
 * there leads to the exact report. A working set stands in for the session table, and a failure on
 * it leads to that table. */
#include <stdio.h>
#include <stdlib.h>

#include "api/query/api_query.h"
#include "base/log.h"
#include "events/clickhouse/script.h"
#include "events/engine/library.h"
#include "events/persons/link_table.h"
#include "events/schema/views.h"
#include "events/schema/working_schema.h"
#include "events/table/sessions/session_table.h"
#include "events/table/sessions/working_set.h"
#include "events/table/visits/visit_table.h"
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
#define MANY_IN_MEMORY    50000u /* parts of a working set, from which the longer statement pays */

/* The same for the table of visits, in rows. */
#define VISITS_MAX         1200000u
#define SAMPLED_VISITS_MAX 400000u
#define VISIT_RUNS_MAX     3u

#define MAY_BE_SAMPLED \
    "(sender % share = 0 OR sender IN (SELECT sender FROM links)) AND {{near the period}}"

/* Exclusions move the pauses, so a report with `kept` parts must find them itself. */
static unsigned choose_variant(const struct query_report *report, const struct report_plan *plan,
                               const struct session_source *source, struct slice kept)
{
    if (plan->working_set != 0 && kept.len == 0 && report->variants[REPORT_RESOLVED].len != 0) {
        return REPORT_RESOLVED | (source->stored >= MANY_IN_MEMORY ? REPORT_MANY_PARTS : 0);
    }
    /* A sample would scan the whole period at each further mention of its parts. */
    return (!plan->is_small && plan->share <= 1 ? REPORT_MANY_PARTS : 0) |
           (source->views_have_ids ? REPORT_NO_PAUSES : 0);
}

void query_report_put(struct buf *sql, const struct query_report *report,
                      const struct report_plan *plan, const struct session_source *source)
{
    bool sampled = plan->share > 1;
    /* Without a condition of their own, the shards would send all parts to the first one. */
    bool source_samples = sampled && plan->on_shards && source != NULL && source->reads_table;
    bool on_events = source == NULL && report->on_events.len != 0;
    struct slice kept =
        source != NULL && source->reads_table ? report->kept_parts : report->kept_events;
    unsigned variant = source != nullptr ? choose_variant(report, plan, source, kept) : 0;
    struct buf columns = {0};
    char share[16], period[128];
    /* A view is quicker to plan below a long statement. */
    const struct sql_scope view = {
        NULL,
        SQL_VALUES({"event parts",
                    .sql = "SELECT {{part columns}} FROM " PROPERTY_DATABASE "." EVENT_PARTS_VIEW}),
        &derived_from_column_view};
    const struct sql_scope scope = {
        NULL,
        SQL_VALUES({"share", .sql = share}, {"part columns", .text = &columns},
                   {"near the period", .sql = period},
                   /* The statement that a response shows reads only documented views. */
                   {"with dated links",
                    .sql = plan->earliest_day != 0 ? WITH_DATED_LINKS : WITH_LASTING_LINKS},
                   {"earliest day number", .sql = NUMBER_TEXT(plan->earliest_day)},
                   /* ClickHouse loses a condition on the key that stands behind an ARRAY JOIN. */
                   {"and is wanted",
                    .sql = source_samples ? " AND " MAY_BE_SAMPLED : " AND {{near the period}}"},
                   {"source", .sql = source != NULL ? source->sql.ptr : "{{event parts}}"}),
        source != NULL ? &view : &derived_from_one_parse};

    (void)snprintf(share, sizeof share, "%u", plan->share);
    int n = snprintf(period, sizeof period, "began < toDateTime64(%lld, 6)",
                     (long long)report->until_s);
    if (report->since_s > SESSION_TIME_MIN) {
        (void)snprintf(period + n, sizeof period - (size_t)n, " AND began >= toDateTime64(%lld, 6)",
                       (long long)report->since_s);
    }
    sql_expand(sql, "{{person links}}\n", &scope);
    buf_printf(sql, "'%s%s' AS zone, ", plan->uses_system_zone ? "file:" : "", report->zone);
    buf_put_slice(sql, report->period);
    if (!on_events || report->joins_parts) {
        derived_put_columns(&columns, report->columns, kept);
        buf_put_cstr(&columns, (variant & REPORT_RESOLVED) != 0 ? ", linked, opened" : "");
        buf_put_cstr(sql, kept.len != 0 ? "all_parts AS (" : "parts AS (");
        if (sampled && !source_samples) {
            sql_expand(sql, "SELECT * FROM ({{source}})\nWHERE " MAY_BE_SAMPLED, &scope);
        } else {
            sql_expand(sql, "{{source}}", &scope);
        }
        buf_put_cstr(sql, "),\n");
        buf_put_slice(sql, kept);
    }
    if (source != NULL && report->variants[variant].len != 0) {
        buf_put_slice(sql, report->variants[variant]);
    } else {
        buf_put_slice(sql, on_events ? report->on_events : report->on_parts);
    }
    buf_free(&columns);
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

static enum report_source choose_source(const struct query_report *report,
                                        const struct session_source *source)
{
    return source->sql.len != 0 && report->on_parts.len != 0 ? FROM_PARTS : FROM_EVENTS;
}

/* What a report has read in order to plan. */
struct sources {
    struct buf matches; /* parts.period points to it */
    struct session_source parts;
    struct visit_source visits;
    unsigned visit_runs;
    bool asked_for_set;
};

/* Returns the number of the working set that *parts now reads, or 0. */
static uint64_t read_working_set(const struct manage_query *q, const struct session_period *period,
                                 struct session_source *parts)
{
    /* The other reports take less time than a build. */
    const struct working_request request = {.period = *period,
                                            .columns = q->report->columns,
                                            .may_build = q->report->variants[0].len != 0,
                                            .has_dated_links = link_table_is_settled()};
    struct working_source set = working_set_read(manage_query_table(q), &request, &q->m->cancel);

    if (set.number != 0) {
        *parts = (struct session_source){
            .reads_table = true, .stored = set.rows, .earliest_day = set.earliest_day};
        buf_put_cstr(&parts->sql,
                     "SELECT {{part columns}} FROM " WORKING_VIEW " WHERE 1{{and is wanted}}");
        buf_put_char(&parts->sql, '\0');
    }
    return parts->sql.failed ? 0 : set.number;
}

static struct report_plan exact_plan(const struct manage_query *q, struct sources *sources)
{
    const struct query_report *report = q->report;
    struct session_source *parts = &sources->parts;
    uint64_t set = 0;

    buf_clear(&sources->matches);
    buf_put_slice(&sources->matches, report->matches);
    const struct session_period period = {
        .project = q->project,
        .since_s = report->since_s,
        .until_s = report->until_s,
        .matches = report->exact || sources->matches.len == 0 ? NULL : &sources->matches,
        .checks_views = report->variants[0].len != 0,
        .events_max = EVENTS_PER_MS * q->m->query.time_ms / report->cost};
    if (report->on_parts.len != 0 && !sources->asked_for_set) {
        sources->asked_for_set = true;
        set = read_working_set(q, &period, parts);
    }
    if (set == 0) {
        buf_free(&parts->sql);
        session_table_read(manage_query_table(q), &period, &q->m->cancel, parts);
    }
    return (struct report_plan){.source = choose_source(report, parts),
                                .working_set = set,
                                .earliest_day = parts->earliest_day,
                                .share = choose_share(parts, period.events_max * parts->threads),
                                .uses_system_zone = system_has_newer_zone(q),
                                .is_small = parts->stored < SAMPLE_EVENTS_MIN,
                                .parses_json = parts->sql.len == 0,
                                .on_shards = spans_shards(q->m->clickhouse)};
}

static struct visit_period visit_period_of(const struct manage_query *q)
{
    return (struct visit_period){q->project, q->report->visit_rules, q->report->since_s,
                                 q->report->until_s};
}

static struct report_plan first_plan(const struct manage_query *q, struct sources *sources)
{
    const struct visit_period period = visit_period_of(q);
    unsigned share = 1;

    if (q->report->on_visits.len == 0 || sources->visit_runs++ == VISIT_RUNS_MAX ||
        !visit_table_read(&period, &sources->visits)) {
        return exact_plan(q, sources);
    }
    while (sources->visits.rows > VISITS_MAX && share < SHARE_MAX &&
           sources->visits.rows / share > SAMPLED_VISITS_MAX) {
        share *= 2;
    }
    return (struct report_plan){.source = FROM_VISITS,
                                .share = share,
                                .as_of_ms = sources->visits.as_of_ms,
                                .uses_system_zone = system_has_newer_zone(q),
                                .is_small = true};
}

static void run_on_visits(struct manage_query *q, const struct visit_source *visits)
{
    const struct report_plan *plan = q->plan;

    buf_free(&q->sql);
    buf_printf(&q->sql,
               "WITH %u AS share, %d AS least_level, toDate(%lld) AS first_stored, "
               "toDate(%lld) AS last_stored, '%s%s' AS zone,\n",
               plan->share, __builtin_ctz(plan->share), (long long)visits->first_day,
               (long long)visits->last_day, plan->uses_system_zone ? "file:" : "", q->report->zone);
    buf_put_slice(&q->sql, q->report->period);
    buf_put_slice(&q->sql, q->report->on_visits);
    manage_query_execute(q);
    q->engine_ms = 0; /* it asks for no property columns */
}

static void run_plan(struct manage_query *q, const struct sources *sources)
{
    struct buf sql = {0};

    if (q->plan->source == FROM_VISITS) {
        run_on_visits(q, &sources->visits);
    } else if (q->plan->source == FROM_PARTS) {
        query_report_put(&sql, q->report, q->plan, &sources->parts);
        manage_query_run_on_parts(q, &sql);
    } else {
        buf_free(&q->sql);
        query_report_put(&q->sql, q->report, q->plan, NULL);
        manage_query_execute(q);
    }
}

/* The result's first row has the count and the checksum of the rows that the statement found. */
static enum visit_verdict judge_visits(const struct manage_query *q,
                                       const struct visit_source *visits)
{
    const struct visit_period period = visit_period_of(q);
    struct slice data = SLICE("[]"), row;
    char found[48] = "", *rest;

    if (q->code != 0) {
        /* A reader of an earlier release has no right to the table. */
        if (q->damaged || (q->code == ERR_INVALID_QUERY && q->clickhouse != CODE_ACCESS_DENIED)) {
            log_line(LOG_INFO, "query", "a report failed on the table of visits with code %d",
                     q->clickhouse);
            visit_table_doubt(q->project, q->damaged || q->clickhouse == CODE_UNKNOWN_TABLE);
        }
        return VISITS_LOST;
    }
    (void)json_member(buf_slice(&q->body), SLICE("data"), &data);
    struct json_iter rows = json_iter_array(data);
    if (json_next_element(&rows, &row)) {
        (void)json_member_text(row, SLICE("value"), found, sizeof found);
    }
    uint64_t count = strtoull(found, &rest, 10);
    return visit_table_check(&period, visits, count, strtoull(rest, NULL, 10));
}

/* After a run on the parts: tries them as they are now, then the events. */
static bool next_source(struct manage_query *q, struct session_source *parts)
{
    bool stands = manage_query_stands(q, parts);

    if (!stands && session_table_read_again(manage_query_table(q), parts)) {
        q->plan->earliest_day = parts->earliest_day;
        return true;
    }
    if (q->code == 0 || manage_query_lacks_grant(q)) {
        query_table_note_reader(manage_query_table(q), "readers of reports", q->code != 0);
    }
    if (stands) {
        return false;
    }
    if (q->clickhouse != 0 && q->clickhouse != CODE_ACCESS_DENIED) {
        log_line(LOG_WARN, "query", "a report failed on the session table with code %d",
                 q->clickhouse);
    }
    q->plan->source = FROM_EVENTS;
    return true;
}

/* Changes q->plan after a run. False if that run's outcome is the one to report. */
static bool next_plan(struct manage_query *q, struct sources *sources)
{
    struct report_plan *plan = q->plan;

    if (plan->source == FROM_VISITS) {
        enum visit_verdict verdict = judge_visits(q, &sources->visits);

        if (verdict != VISITS_HELD) {
            *plan = verdict == VISITS_CHANGED ? first_plan(q, sources) : exact_plan(q, sources);
        }
        return verdict != VISITS_HELD;
    }
    if (plan->working_set != 0) {
        if (q->code == 0 || (q->code == ERR_QUERY_LIMIT && q->clickhouse != CODE_MEMORY_LIMIT)) {
            return false;
        }
        if (q->clickhouse == CODE_UNKNOWN_TABLE) {
            working_set_forget(q->project);
        } else if (q->clickhouse != 0) {
            log_line(LOG_INFO, "query", "a report failed on a working set with code %d",
                     q->clickhouse);
        }
        *plan = exact_plan(q, sources);
        return true;
    }
    if (plan->source == FROM_PARTS && next_source(q, &sources->parts)) {
        return true;
    }
    if (plan->is_reduced || plan->is_small || q->report->exact || !was_too_large(q)) {
        return false;
    }
    plan->is_reduced = true;
    plan->share *= RETRY_SHARE;
    plan->source = choose_source(q->report, &sources->parts);
    return true;
}

void manage_query_run_report(struct manage_query *q)
{
    struct sources sources = {0};

    *q->plan = first_plan(q, &sources);
    do {
        run_plan(q, &sources);
    } while (next_plan(q, &sources));
    buf_free(&sources.matches);
    buf_free(&sources.parts.sql);
}
