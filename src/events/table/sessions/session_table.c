/* Reading the session table: which of its rows are up to date, and which events have none. */
#include <stdlib.h>
#include <sys/param.h>

#include "base/hash.h"
#include "events/schema/views.h"
#include "events/table/sessions/session_plan.h"
#include "os/os.h"

SQL_FILE(session_table_sql, "src/events/table/sessions/session_table.sql");

#define PLAN_MS        5000u
#define START_MS       5000u
#define WAKE_MS        100u
#define READINGS_MAX   3u
#define POLL_MS        10
#define DAY_S          86400
#define TEXT_OF(macro) QUOTED(macro)
#define QUOTED(text)   #text

struct stale_slice {
    unsigned long long hour, from_ms, before_ms;
};

/* The lists hold only digits and commas. */
static unsigned long long next_number(const char **list)
{
    char *end;
    unsigned long long number = strtoull(*list, &end, 10);

    *list = end + (*end == ',');
    return number;
}

static struct stale_slice next_slice(const char **list)
{
    struct stale_slice slice = {.hour = next_number(list)};

    slice.from_ms = slice.hour * HOUR_MS + next_number(list);
    slice.before_ms = slice.hour * HOUR_MS + next_number(list);
    return slice;
}

/* These conditions can use the primary key of events_v2. */
static void put_stale_ranges(struct buf *out, const struct session_plan *plan)
{
    bool any_whole = false;

    for (const char *hours = plan->hours; *hours != '\0';) {
        unsigned long long hour = next_number(&hours);
        bool whole = true;

        for (const char *slices = plan->slices; whole && *slices != '\0';) {
            whole = next_slice(&slices).hour != hour;
        }
        if (whole) {
            buf_printf(out, "%s%llu", any_whole ? "," : " OR toRelativeHourNum(received_at) IN (",
                       hour);
            any_whole = true;
        }
    }
    buf_put_cstr(out, any_whole ? ")" : "");
    for (const char *slices = plan->slices; *slices != '\0';) {
        struct stale_slice slice = next_slice(&slices);

        buf_printf(out,
                   " OR (received_at >= fromUnixTimestamp64Milli(toInt64(%llu))"
                   " AND received_at < fromUnixTimestamp64Milli(toInt64(%llu)))",
                   slice.from_ms, slice.before_ms);
    }
}

void session_plan_put_starts(struct buf *out, const struct session_plan *plan)
{
    for (const char *slices = plan->slices; *slices != '\0';) {
        buf_printf(out, ",%llu", next_slice(&slices).from_ms);
    }
}

void session_plan_put_in(struct buf *out, const struct session_plan *plan, const char *sql,
                         const struct sql_value *more, struct sql_scope inner)
{
    struct buf ranges = {0};
    const struct sql_scope own = {
        session_table_sql,
        SQL_VALUES({"project", .text = &plan->project}, {"last version", .sql = plan->last_version},
                   {"until", .sql = plan->until}, {"hours", .sql = plan->hours},
                   {"slices", .sql = plan->slices}, {"in stale ranges", .text = &ranges},
                   {"property columns", .sql = PLAIN_PROPERTIES},
                   {"hours max", .sql = TEXT_OF(STALE_HOURS_MAX)},
                   {"slices max", .sql = TEXT_OF(STALE_SLICES_MAX)},
                   {"no condition cache",
                    .sql = plan->lacks_condition_cache ? "" : ", use_query_condition_cache = 0"}),
        &derived_from_columns};

    put_stale_ranges(&ranges, plan);
    inner.outer = &own;
    sql_expand(out, sql, &(struct sql_scope){NULL, more, &inner});
    buf_free(&ranges);
}

void session_plan_put(struct buf *out, const struct session_plan *plan, const char *sql,
                      const struct sql_value *more)
{
    session_plan_put_in(out, plan, sql, more, (struct sql_scope){0});
}

static bool send_for_period(struct script *s, const struct session_plan *plan, const char *sql,
                            const struct session_period *period, const struct sql_value *more)
{
    /* An external server has no numbering, so none of its states has the present one. */
    const char *numbering = s->target->embedded ? "(SELECT " BLOCK_NUMBERING ")" : "1";
    const struct sql_value *values = SQL_VALUES({"since", .sql = NUMBER_TEXT(period->since_s)},
                                                {"before", .sql = NUMBER_TEXT(period->until_s)},
                                                {"present numbering", .sql = numbering},
                                                {"local", .sql = LOCAL_ROWS(s->target->embedded)});

    session_plan_put_in(&s->sql, plan, sql, more, (struct sql_scope){.values = values});
    return script_send(s);
}

/* Copies the result's column `stale`. */
static void read_stale(struct script *s, char *list, size_t size)
{
    if (!script_text(s, "stale", list, size) || list[strspn(list, "0123456789,")] != '\0') {
        list[0] = '\0';
        script_fail(s, "ClickHouse did not describe the session table");
    }
}

void session_plan_read(struct script *s, struct session_plan *plan, const char *project,
                       const struct session_period *period, const struct buf *unwanted)
{
    const struct session_period all = {.since_s = SESSION_TIME_MIN, .until_s = SESSION_TIME_MAX};

    buf_free(&plan->project);
    *plan =
        (struct session_plan){.lacks_condition_cache = table_of(s)->sessions.lacks_condition_cache};
    statement_put_string(&plan->project, slice_cstr(project));
    if (!send_for_period(
            s, plan, "{{plan}}", period != NULL ? period : &all,
            SQL_VALUES(
                {"unwanted", "0", unwanted},
                {"first month", .sql = unwanted != NULL ? "1" : "{{first month in doubt}}"}))) {
        return;
    }
    read_stale(s, plan->hours, sizeof plan->hours);
    number_text(plan->last_version, script_column(s, "last_version"));
    number_text(plan->until, script_column(s, "until_ms"));
    plan->intact = script_column(s, "intact") != 0;
    plan->needs_repair = script_column(s, "needs_repair") != 0;
    plan->incomplete = script_column(s, "incomplete") != 0;
    plan->events = (uint64_t)script_column(s, "event_total");
    plan->first_arrival = script_column(s, "first_arrival");
    plan->numbering = (uint64_t)script_column(s, "numbering");
    plan->parts = (uint64_t)script_column(s, "parts_before");
    plan->threads = (uint64_t)script_column(s, "threads");
    if (plan->hours[0] != '\0' && plan->intact && unwanted == NULL &&
        send_for_period(s, plan, "{{stale slices}}", &all, NULL)) {
        read_stale(s, plan->slices, sizeof plan->slices);
    }
}

/* Reading the events instead could take longer than the job needs to look at the tables. */
static void await_start(const struct query_table *t, const atomic_bool *cancel)
{
    for (unsigned waited_ms = 0; t != NULL && t->enabled && t->target->embedded &&
                                 t->state == TABLE_STARTING && waited_ms < START_MS;
         waited_ms += POLL_MS) {
        if (atomic_load(cancel) || job_status(JOB_QUERY_TABLE).error[0] != '\0' ||
            (t->looked && !(t->events.sorted && hold_of(t->target, USE_DELETE) == HOLD_NONE))) {
            return;
        }
        if (waited_ms % WAKE_MS == 0) {
            job_wake(JOB_QUERY_TABLE);
        }
        (void)os_poll(NULL, 0, POLL_MS);
    }
}

/* An external table is known from its check, also while the job is held after a start. */
static bool has_columns(const struct query_table *t)
{
    return t != NULL && table_has_columns(t) &&
           (t->state == TABLE_READY || (t->state == TABLE_STARTING && !t->target->embedded)) &&
           (t->next == NULL || has_columns(t->next));
}

/* The plans of all shards. */
struct reading {
    struct script s;
    struct session_plan plan; /* of the last one */
    struct buf stale;
    int64_t earliest_day;
    bool usable, stored, incomplete, replicated;
};

/* Without `stored`, all parts are made from the events. */
static void put_source(struct buf *out, const struct reading *r, bool stored)
{
    struct buf later = {0}, wanted = {0}, events = {0};

    buf_put_cstr(&events, "{{event parts}}");
    buf_put_cstr(&later, "{{part columns}}");
    buf_put_cstr(&wanted, "{{and is wanted}}");
    session_plan_put(
        out, &r->plan, stored ? "{{current parts}}" : "{{event parts}}",
        SQL_VALUES(
            {"part columns", .text = &later}, {"stale", .text = &r->stale},
            {"and is wanted", .text = &wanted},
            {"view", .sql = PROPERTY_DATABASE "." SESSION_PARTS_VIEW},
            {"event parts", .text = &events}, {"parts before", .sql = NUMBER_TEXT(r->plan.parts)},
            /* A subquery is evaluated even if the replica has no rows to filter. */
            {"if replicated", .sql = r->replicated ? " AND (SELECT {{replica is current}})" : ""},
            {"if incomplete", .sql = r->incomplete ? "{{and unstored events}}" : ""}));
    buf_put_char(out, '\0');
    if (out->failed || r->stale.failed) {
        buf_free(out);
    }
    buf_free(&later);
    buf_free(&wanted);
    buf_free(&events);
}

static void read_shard(struct reading *r, const struct session_period *period,
                       struct session_source *out)
{
    struct script *s = &r->s;
    struct query_table *t = table_of(s);
    unsigned shard = s->target->shard;

    if (t->sessions.clearings_in_progress != 0 || t->sessions.suspect ||
        (t->state == TABLE_READY && !t->sessions.exists)) {
        r->usable = false;
        return;
    }
    session_plan_read(s, &r->plan, period->project, period, NULL);
    out->threads = shard <= 1 ? r->plan.threads : out->threads;
    out->stored += r->plan.events;
    r->earliest_day = MIN(r->earliest_day, r->plan.first_arrival);
    if (!s->failed && !r->plan.intact) {
        t->sessions.doubted = true;
        job_wake(JOB_QUERY_TABLE);
    } else if (s->failed && !s->unreachable && s->result.code != CODE_UNKNOWN_TABLE) {
        t->sessions.doubted = true;
    }
    /* A query cannot tell which replica of another shard it reads. */
    r->usable = r->usable && !s->failed && r->plan.intact && !(shard != 0 && t->replicated);
    r->stored = r->stored || strcmp(r->plan.last_version, "0") != 0;
    r->incomplete = r->incomplete || r->plan.incomplete;
    r->replicated = t->replicated;
    if (shard != 0) {
        buf_printf(&r->stale, "%s_shard_num = %u AND ", shard == 1 ? "(" : " OR ", shard);
    }
    session_plan_put(&r->stale, &r->plan, "{{stale}}", NULL);
    buf_put_cstr(&r->stale, shard != 0 && t->next == NULL ? ")" : "");
}

atomic_uint *session_repairs(struct query_table *t, const char *project)
{
    return &t->sessions.repairs[crc32c(0, project, strlen(project)) % REPAIR_COUNTERS];
}

static unsigned count_deletions(struct query_table *t, const char *project)
{
    unsigned count = 0;

    for (; t != NULL; t = t->next) {
        count += t->sessions.clearings + *session_repairs(t, project);
    }
    return count;
}

/* Asks the shard whose plan was just read. A usable plan covers all its events, so the result also
 * holds if the report reads those instead. A failure means false, and the script continues. */
static bool views_have_ids(struct reading *r, const struct session_period *period)
{
    bool stored = r->usable && r->stored;

    if (r->s.failed || table_of(&r->s)->replicated) {
        return false;
    }
    buf_clear(&r->plan.project); /* without a session table, there is no plan */
    statement_put_string(&r->plan.project, slice_cstr(period->project));
    if (!send_for_period(&r->s, &r->plan, stored ? "{{timed part or event}}" : "{{timed event}}",
                         period,
                         SQL_VALUES({"and is unstored", .sql = stored ? " AND {{stale}}" : ""}))) {
        script_recover(&r->s);
        return false;
    }
    return r->s.output.len == 0;
}

void session_table_read(struct query_table *t, const struct session_period *period,
                        const atomic_bool *cancel, struct session_source *out)
{
    *out = (struct session_source){.period = *period, .cancel = cancel, .readings = 1};
    await_start(t, cancel);
    if (!has_columns(t)) {
        return;
    }
    struct reading r = {.s = {.target = t->target,
                              .cancel = cancel,
                              .timeout_ms = PLAN_MS,
                              .skip_table_check = true},
                        .earliest_day = period->since_s / DAY_S,
                        .usable = true};
    out->deletions = count_deletions(t, period->project);
    out->views_have_ids = period->checks_views;
    FOR_EACH_SHARD (&r.s, !r.s.failed) {
        read_shard(&r, period, out);
        out->views_have_ids = out->views_have_ids && views_have_ids(&r, period);
    }
    bool large = period->matches != NULL && out->stored > period->events_max * out->threads;
    FOR_EACH_SHARD (&r.s, large && !r.s.failed) {
        (void)send_for_period(&r.s, &r.plan, "{{estimate}}", period,
                              SQL_VALUES({"matches", .text = period->matches}));
        out->events += (uint64_t)script_column(&r.s, "total");
        out->matching += (uint64_t)script_column(&r.s, "matching");
        if (r.s.failed && !r.s.unreachable) {
            table_of(&r.s)->sessions.doubted = true;
        }
    }
    if (r.usable && r.stored && !r.s.failed) {
        put_source(&out->sql, &r, true);
    }
    out->reads_table = out->sql.len != 0;
    /* A plan that has met a deletion may have missed the earliest part. */
    out->earliest_day = out->reads_table && session_table_held(t, out) ? MAX(r.earliest_day, 0) : 0;
    if (!out->reads_table) {
        put_source(&out->sql, &r, false);
    }
    script_end(&r.s);
    buf_free(&r.plan.project);
    buf_free(&r.stale);
}

bool session_table_held(struct query_table *t, const struct session_source *source)
{
    return count_deletions(t, source->period.project) == source->deletions;
}

bool session_table_read_again(struct query_table *t, struct session_source *source)
{
    struct session_source old = *source;

    if (session_table_held(t, source) || source->readings == READINGS_MAX) {
        return false;
    }
    session_table_read(t, &old.period, old.cancel, source);
    source->readings += old.readings;
    buf_free(&old.sql);
    return source->sql.len != 0;
}

void session_table_suspect(struct query_table *t)
{
    for (; t != NULL; t = t->next) {
        t->sessions.suspect = true;
    }
    job_wake(JOB_QUERY_TABLE);
}
