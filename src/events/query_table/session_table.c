/* Reading the session table: which of its rows are up to date, and which events have none. */
#include "events/query_table/session_plan.h"
#include "events/schema/views.h"
#include "os/os.h"
#include "json/read.h"

SQL_FILE(session_table_sql, "src/events/query_table/session_table.sql");

#define PLAN_MS        5000u
#define START_MS       5000u
#define WAKE_MS        100u
#define POLL_MS        10
#define TEXT_OF(macro) QUOTED(macro)
#define QUOTED(text)   #text

void session_plan_put(struct buf *out, const struct session_plan *plan, const char *sql,
                      const struct sql_value *more)
{
    const struct sql_scope own = {
        session_table_sql,
        SQL_VALUES(
            {"project", .text = &plan->project}, {"last version", .sql = plan->last_version},
            {"until", .sql = plan->until}, {"hours", .sql = plan->hours},
            {"property columns", .sql = PLAIN_PROPERTIES},
            {"hours max", .sql = TEXT_OF(STALE_HOURS_MAX)},
            {"in stale hours", .sql = plan->hours[0] != '\0'
                                          ? " OR toRelativeHourNum(received_at) IN ({{hours}})"
                                          : ""}),
        &derived_from_columns};

    sql_expand(out, sql, &(struct sql_scope){NULL, more, &own});
}

static bool send_for_period(struct script *s, const struct session_plan *plan, const char *sql,
                            const struct session_period *period, struct sql_value more)
{
    char since[NUMBER_BYTES], before[NUMBER_BYTES];

    session_plan_put(&s->sql, plan, sql,
                     SQL_VALUES({"since", .sql = number_text(since, period->since_s)},
                                {"before", .sql = number_text(before, period->until_s)},
                                {"local", .sql = LOCAL_ROWS(s->target->embedded)}, more));
    return script_send(s);
}

void session_plan_read(struct script *s, struct session_plan *plan, const char *project,
                       const struct session_period *period, const struct buf *unwanted)
{
    struct slice row;

    buf_free(&plan->project);
    *plan = (struct session_plan){0};
    statement_put_string(&plan->project, slice_cstr(project));
    if (!send_for_period(s, plan, "{{plan}}", period != NULL ? period : &(struct session_period){0},
                         (struct sql_value){"unwanted", "0", unwanted})) {
        return;
    }
    struct slice rows = buf_slice(&s->output);
    if (!statement_next_row(&rows, &row) ||
        !json_member_text(row, SLICE("stale"), plan->hours, sizeof plan->hours) ||
        plan->hours[strspn(plan->hours, "0123456789,")] != '\0') {
        plan->hours[0] = '\0';
        script_fail(s, "ClickHouse did not describe the session table");
    }
    number_text(plan->last_version, script_column(s, "last_version"));
    number_text(plan->until, script_column(s, "until_ms"));
    plan->intact = script_column(s, "intact") != 0;
    plan->needs_repair = script_column(s, "needs_repair") != 0;
    plan->incomplete = script_column(s, "incomplete") != 0;
    plan->events = (uint64_t)script_column(s, "event_total");
    plan->parts = (uint64_t)script_column(s, "parts_before");
    plan->threads = (uint64_t)script_column(s, "threads");
}

/* Reading the events instead could take longer than the job needs to look at the tables. */
static void await_start(const struct query_table *t, const atomic_bool *cancel)
{
    for (unsigned waited_ms = 0; t != NULL && t->enabled && t->target->embedded &&
                                 t->state == TABLE_STARTING && waited_ms < START_MS;
         waited_ms += POLL_MS) {
        if (atomic_load(cancel) || job_status(JOB_QUERY_TABLE).error[0] != '\0' ||
            (t->looked && !(t->sorted && hold_of(t->target, USE_DELETE) == HOLD_NONE))) {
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
    bool usable, stored, incomplete, replicated;
};

/* Without `stored`, all parts are made from the events. */
static void put_source(struct buf *out, const struct reading *r, bool stored)
{
    struct buf later = {0}, wanted = {0};
    char parts[NUMBER_BYTES];

    buf_put_cstr(&later, "{{part columns}}");
    buf_put_cstr(&wanted, "{{and is wanted}}");
    session_plan_put(
        out, &r->plan, stored ? "{{current parts}}" : "{{event parts}}",
        SQL_VALUES({"part columns", .text = &later}, {"stale", .text = &r->stale},
                   {"and is wanted", .text = &wanted},
                   {"view", .sql = PROPERTY_DATABASE "." SESSION_PARTS_VIEW},
                   {"events", .sql = PROPERTY_DATABASE ".events"},
                   {"parts before", .sql = number_text(parts, (int64_t)r->plan.parts)},
                   {"if replicated", .sql = r->replicated ? " AND {{replica is current}}" : ""},
                   {"if incomplete", .sql = r->incomplete ? "{{and unstored events}}" : ""}));
    buf_put_char(out, '\0');
    if (out->failed || r->stale.failed) {
        buf_free(out);
    }
    buf_free(&later);
    buf_free(&wanted);
}

static void read_shard(struct reading *r, const struct session_period *period,
                       struct session_source *out)
{
    struct script *s = &r->s;
    struct query_table *t = table_of(s);
    unsigned shard = s->target->shard;

    if (t->sessions.suspect || (t->state == TABLE_READY && !t->sessions.exists)) {
        r->usable = false;
        return;
    }
    session_plan_read(s, &r->plan, period->project, period, NULL);
    out->threads = shard <= 1 ? r->plan.threads : out->threads;
    out->stored += r->plan.events;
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
    r->replicated = s->replicated;
    if (shard != 0) {
        buf_printf(&r->stale, "%s_shard_num = %u AND ", shard == 1 ? "(" : " OR ", shard);
    }
    session_plan_put(&r->stale, &r->plan, "{{stale}}", NULL);
    buf_put_cstr(&r->stale, shard != 0 && t->next == NULL ? ")" : "");
}

static unsigned count_deletions(const struct query_table *t)
{
    return t != NULL ? t->sessions.deletions + count_deletions(t->next) : 0;
}

void session_table_read(struct query_table *t, const struct session_period *period,
                        const atomic_bool *cancel, struct session_source *out)
{
    *out = (struct session_source){0};
    await_start(t, cancel);
    if (!has_columns(t)) {
        return;
    }
    struct reading r = {
        .s = {.target = t->target, .cancel = cancel, .timeout_ms = PLAN_MS, .unchecked = true},
        .usable = true};
    out->deletions = count_deletions(t);
    FOR_EACH_SHARD (&r.s, !r.s.failed) {
        read_shard(&r, period, out);
    }
    bool large = period->matches != NULL && out->stored > period->events_max * out->threads;
    FOR_EACH_SHARD (&r.s, large && !r.s.failed) {
        (void)send_for_period(&r.s, &r.plan, "{{estimate}}", period,
                              (struct sql_value){"matches", .text = period->matches});
        out->events += (uint64_t)script_column(&r.s, "total");
        out->matching += (uint64_t)script_column(&r.s, "matching");
        if (r.s.failed && !r.s.unreachable) {
            table_of(&r.s)->sessions.doubted = true;
        }
    }
    if (r.usable && r.stored && !r.s.failed) {
        put_source(&out->sql, &r, true);
    }
    if (out->sql.len == 0) {
        put_source(&out->sql, &r, false);
    }
    script_end(&r.s);
    buf_free(&r.plan.project);
    buf_free(&r.stale);
}

bool session_table_held(const struct query_table *t, const struct session_source *source)
{
    return count_deletions(t) == source->deletions;
}

void session_table_suspect(struct query_table *t)
{
    for (; t != NULL; t = t->next) {
        t->sessions.suspect = true;
    }
    job_wake(JOB_QUERY_TABLE);
}
