/* Building and repairing the session table. Parts are inserted before the state that covers them,
 * and marked as stale before they are deleted, so every statement leaves correct answers. */
#include <stdio.h>
#include <stdlib.h>
#include <sys/param.h>

#include "base/log.h"
#include "events/clickhouse/shard_views.h"
#include "events/schema/views.h"
#include "events/table/sessions/session_plan.h"
#include "os/os.h"
#include "json/field.h"

#define ENV_EAGER   "TALLYMAN_SESSIONS_EAGER" /* for tests: stores every event at once */
#define ROWS_MIN    10000u /* fewer events are quick to read, and not worth an insert */
#define ROWS_MAX    "250000"
#define SLICE_ROWS  "10000" /* a repair replaces about this many events for each change */
#define QUIET_MS    "3000"
#define VALUE_BYTES 512
#define POLL_MS_MIN 20
#define POLL_MS_MAX 1000
#define START_MS    200u
#define ROUND_ROWS  2000u /* new events that start a round */
#define ROUND_REST  20u   /* times as long as the search for a project took */

struct build {
    struct script *s;
    struct session_plan plan;
    char checked[NUMBER_BYTES], version[NUMBER_BYTES];
    char partition[64]; /* its ID */
};

static uint64_t rows_min(void)
{
    return getenv(ENV_EAGER) != NULL ? 1 : ROWS_MIN;
}

static bool run(struct build *b, const char *sql, const struct sql_value *more)
{
    b->plan.lacks_condition_cache = table_of(b->s)->sessions.lacks_condition_cache;
    session_plan_put(&b->s->sql, &b->plan, sql, more);
    return script_send(b->s);
}

/* The deleter waits for these statements. */
static void insert(struct build *b, const char *sql, const char *range, const struct buf *starts)
{
    struct query_table *t = table_of(b->s);

    if (script_lock(b->s, &t->copying)) {
        run(b, sql,
            SQL_VALUES({"version", .sql = b->version}, {"checked", .sql = b->checked},
                       {"block", .sql = NUMBER_TEXT(t->signs.last_block)}, {"range", .sql = range},
                       {"numbering", .sql = NUMBER_TEXT(t->signs.numbering)},
                       {"slice starts", "", starts}));
        script_unlock(&t->copying);
    }
}

/* `repaired` is a condition for the parts that have just been replaced. */
static void save_state(struct build *b, const char *repaired)
{
    insert(b, "{{insert state}}", repaired, NULL);
    memcpy(b->plan.last_version, b->version, sizeof b->version);
    number_text(b->version, strtoll(b->version, NULL, 10) + 1);
}

/* Stores the next events from *from_ms on that meet the condition, unless they are fewer than
 * `least`. */
static bool store_stretch(struct build *b, const char *condition, uint64_t *from_ms, uint64_t least,
                          const char *quiet_ms)
{
    char range[256], later[VALUE_BYTES];
    int n = snprintf(range, sizeof range,
                     "%s AND received_at >= fromUnixTimestamp64Milli(toInt64(%llu))", condition,
                     (unsigned long long)*from_ms);

    run(b, "{{next stretch}}",
        SQL_VALUES({"range", .sql = range}, {"rows max", .sql = ROWS_MAX},
                   {"slice rows", .sql = SLICE_ROWS}, {"quiet ms", .sql = quiet_ms}));
    uint64_t end_ms = (uint64_t)script_column(b->s, "end_ms");
    if (!script_text(b->s, "later_starts", later, sizeof later) ||
        later[strspn(later, "0123456789,")] != '\0' || (uint64_t)script_column(b->s, "n") < least) {
        return false;
    }
    /* A state is saved only if the one before it is still there. So a project begins with an empty
     * one, or its first parts could be removed unnoticed before their state is saved. */
    if (strcmp(b->plan.last_version, "0") == 0) {
        save_state(b, "0");
    }
    struct buf starts = {0};
    buf_printf(&starts, ",%llu%s", (unsigned long long)*from_ms, later);
    session_plan_put_starts(&starts, &b->plan);
    (void)snprintf(range + n, sizeof range - (size_t)n,
                   " AND received_at < fromUnixTimestamp64Milli(toInt64(%llu))",
                   (unsigned long long)end_ms);
    insert(b, "{{insert parts}}", range, &starts);
    buf_free(&starts);
    *from_ms = end_ms;
    return !b->s->failed;
}

/* Advances b->partition to the result of `sql`. False at the end. */
static bool next_partition(struct build *b, const char *sql, const struct buf *scope)
{
    char *id = b->partition;

    run(b, sql, SQL_VALUES({"partition", .sql = b->partition}, {"scope", "1", scope}));
    if ((!script_text(b->s, "value", id, sizeof b->partition) && b->s->output.len != 0) ||
        id[strspn(id, "0123456789abcdef-")] != '\0') {
        script_fail(b->s, "the session table has an unexpected partition");
    }
    return !b->s->failed && id[0] != '\0';
}

static void run_on_partition(struct build *b, const char *sql)
{
    run(b, sql, SQL_VALUES({"partition", .sql = b->partition}));
}

static bool is_replicated(const struct script *s)
{
    return s->replicated || table_of(s)->replicated;
}

/* A crash can leave it behind, with rows that must go. A user who may not drop it never made it. */
static void drop_repair_table(struct build *b)
{
    if (!b->s->failed && !run(b, "{{drop repair table}}", NULL)) {
        (void)script_allow(b->s, CODE_ACCESS_DENIED);
    }
}

/* Waits until the rows are gone from one replica. Until another has caught up, its count of parts
 * is wrong, so no report reads them. The mutation itself may never count as finished: it can wait
 * for the part of an insert whose replica has died. */
static void delete_on_replicas(struct build *b)
{
    uint64_t until_ns = os_clock_mono_ns() + SCRIPT_SLOW_MS * NS_PER_MS;

    run_on_partition(b, "{{delete on replicas}}");
    for (int pause_ms = POLL_MS_MIN; !b->s->failed; pause_ms = MIN(2 * pause_ms, POLL_MS_MAX)) {
        (void)os_poll(NULL, 0, pause_ms);
        run_on_partition(b, "{{obsolete rows}}");
        if (script_column(b->s, "n") == 0) {
            return;
        }
        if (os_clock_mono_ns() >= until_ns) {
            script_fail(b->s, "ClickHouse has not finished deleting from " SESSIONS_TABLE);
        }
    }
}

static void delete_in_partition(struct build *b)
{
    struct query_table *t = table_of(b->s);

    if (is_replicated(b->s)) {
        delete_on_replicas(b);
    } else if (script_lock(b->s, &t->copying)) { /* or a deleted project's rows could return */
        run_on_partition(b, "{{create repair table}}");
        run_on_partition(b, "{{fill repair table}}");
        run_on_partition(b, "{{delete in repair table}}");
        run_on_partition(b, "{{replace from repair table}}");
        drop_repair_table(b);
        script_unlock(&t->copying);
    }
}

static void repair(struct build *b, const char *project)
{
    struct buf repaired = {0};
    uint64_t from_ms = 0;

    save_state(b, "0");
    (*session_repairs(table_of(b->s), project))++;
    if (!is_replicated(b->s)) {
        drop_repair_table(b);
    }
    while (next_partition(b, "{{next partition to repair}}", NULL)) {
        delete_in_partition(b);
    }
    if (b->plan.hours[0] == '\0') {
        return;
    }
    while (store_stretch(b, "{{in a stale range}}", &from_ms, 1, "0")) {
    }
    session_plan_put(&repaired, &b->plan, "{{stale}}", NULL);
    b->plan.hours[0] = b->plan.slices[0] = '\0';
    save_state(b, script_embed(b->s, &repaired));
    buf_free(&repaired);
}

/* Every insert that began before b->checked has ended, so the plan takes account of it. */
static void begin(struct build *b, const char *project, const struct buf *unwanted)
{
    struct script *s = b->s;

    int64_t now_ms = script_count(s, "SELECT toUnixTimestamp64Milli(now64(3)) AS n");
    query_table_await_inserts(s);
    session_plan_read(s, &b->plan, project, NULL, unwanted);
    number_text(b->checked, now_ms);
    number_text(b->version, MAX(now_ms, strtoll(b->plan.last_version, NULL, 10) + 1));
}

enum update { UNCHANGED, CLEARED, REPAIRED, EXTENDED, EXTENDED_PAST_ROUND };

static enum update update_project(struct script *s, const char *project, const struct buf *unwanted,
                                  bool extend)
{
    struct build b = {.s = s};

    begin(&b, project, unwanted);
    uint64_t until_ms = strtoull(b.plan.until, NULL, 10);
    enum update update = UNCHANGED;
    if (!s->failed && !b.plan.intact) {
        log_line(LOG_WARN, "query-table",
                 "the session table is rebuilt from the events, because it is from another "
                 "version or a later time, or incomplete; the events are not affected");
        session_table_clear(s);
        update = CLEARED;
    } else if (!s->failed && b.plan.needs_repair) {
        repair(&b, project);
        update = REPAIRED;
    } else if (extend && store_stretch(&b, "received_at <= now64(3)", &until_ms, rows_min(),
                                       rows_min() == 1 ? "0" : QUIET_MS)) {
        number_text(b.plan.until, (int64_t)until_ms);
        save_state(&b, "0");
        update = until_ms > table_of(s)->sessions.round_ms ? EXTENDED_PAST_ROUND : EXTENDED;
    } else if (extend && !s->failed && strcmp(b.plan.last_version, "0") != 0 &&
               b.plan.numbering != table_of(s)->signs.numbering) {
        save_state(&b, "0");
    }
    buf_free(&b.plan.project);
    return s->failed ? UNCHANGED : update;
}

/* Advances `project` to the first result of `sql`. False at the end. */
static bool next_project(struct script *s, const char *sql, const struct buf *scope,
                         char project[PROJECT_NAME_MAX + 1])
{
    struct build b = {.s = s};

    statement_put_string(&b.plan.project, slice_cstr(project));
    run(&b, sql,
        SQL_VALUES({"rows min", .sql = NUMBER_TEXT(rows_min())},
                   {"local", .sql = LOCAL_ROWS(s->target->embedded)},
                   {"block", .sql = NUMBER_TEXT(table_of(s)->sessions.done_block)},
                   {"numbering", .sql = NUMBER_TEXT(table_of(s)->signs.numbering)},
                   {"scope", "1", scope}));
    buf_free(&b.plan.project);
    /* Only rows inserted by hand can have a longer name. They are passed over. */
    struct slice name =
        s->output.len != 0 ? json_raw_or_empty(buf_slice(&s->output), "value") : SLICE("");
    bool whole = name.len <= PROJECT_NAME_MAX;
    (void)snprintf(project, PROJECT_NAME_MAX + 1, "%.*s%s",
                   whole ? (int)name.len : PROJECT_NAME_MAX - 1, name.ptr, whole ? "" : "\x7f");
    return !s->failed && project[0] != '\0';
}

static bool find_table(struct script *s)
{
    return script_count(s, "SELECT count() AS n FROM system.tables WHERE database = "
                           "'" EVENTS_DATABASE "' AND name = '" SESSIONS_TABLE "'") != 0;
}

void session_table_drop_projects(struct script *s, const struct buf *scope)
{
    struct build b = {.s = s};

    drop_repair_table(&b);
    while (next_partition(&b, "{{next partition to drop}}", scope)) {
        run_on_partition(&b, "{{drop partition}}");
    }
}

/* A reader that began earlier notices the new count. One that begins meanwhile cannot, so it must
 * keep away from the table. */
void session_table_clear_projects(struct script *s, const struct buf *scope)
{
    struct query_table *t = table_of(s);

    t->sessions.clearings_in_progress++;
    t->sessions.clearings++;
    t->events.changed = true;
    t->sessions.done_block = 0;
    t->sessions.round_ns = 0;
    t->sessions.done_ns = 0;
    if (find_table(s)) {
        if (scope == NULL) {
            drop_repair_table(&(struct build){.s = s});
            script_run(s, "TRUNCATE TABLE " EVENTS_DATABASE "." SESSIONS_TABLE
                          " SETTINGS max_table_size_to_drop = 0");
        } else if (script_lock(s, &t->copying)) {
            session_table_drop_projects(s, scope);
            script_unlock(&t->copying);
        }
        if (s->failed) { /* the statement may still take effect */
            t->sessions.suspect = true;
        }
    }
    t->sessions.clearings_in_progress--;
}

void session_table_clear(struct script *s)
{
    session_table_clear_projects(s, NULL);
}

static void create(struct script *s)
{
    bool embedded = s->target->embedded;

    derived_put_line(&s->sql,
                     "CREATE TABLE IF NOT EXISTS " EVENTS_DATABASE "." SESSIONS_TABLE
                     " {{session table}}",
                     embedded);
    (void)script_send(s);
    buf_printf(&s->sql, "CREATE VIEW IF NOT EXISTS " PROPERTY_DATABASE "." SESSION_PARTS_VIEW " %s",
               embedded ? "DEFINER = viewer SQL SECURITY DEFINER " : "");
    derived_put_line(&s->sql, "AS {{stored parts}}", embedded);
    table_of(s)->sessions.exists = script_send(s);
    shard_views_update(s);
}

static void repair_projects(struct script *s, const struct buf *scope, const struct buf *unwanted)
{
    char project[PROJECT_NAME_MAX + 1] = "";

    while (next_project(s, "{{next stored project}}", scope, project)) {
        (void)update_project(s, project, unwanted, false);
    }
}

static bool round_is_due(const struct query_table *t)
{
    const struct session_work *w = &t->sessions;
    uint64_t rows = t->signs.rows;
    uint64_t difference = rows > w->rows_seen ? rows - w->rows_seen : w->rows_seen - rows;

    /* A report needs the table on every shard. With replicas, `clickhouse ddl` has it. */
    if (!w->exists) {
        return (rows >= rows_min() || t->target->shard != 0) && !t->needs_cluster;
    }
    if (rows_min() == 1) {
        return true;
    }
    return t->events.changed ||
           (difference >= ROUND_ROWS && os_clock_mono_ns() >= w->next_round_ns);
}

/* A round is for what was there when it began, so that it ends under any traffic. A project that
 * has later events or changes gets its next turn in another round, which follows at once. True if
 * something was changed. */
static bool continue_project(struct script *s)
{
    struct query_table *t = table_of(s);
    struct session_work *w = &t->sessions;
    enum update update =
        update_project(s, w->project, NULL, hold_of(s->target, USE_SPACE) == HOLD_NONE);

    if (update == UNCHANGED) {
        w->has_project = false;
        w->rows_seen = 0; /* its last events may not have settled yet */
    } else if (update == EXTENDED_PAST_ROUND || (update == REPAIRED && w->repaired)) {
        w->has_project = false;
        t->events.changed = true;
    }
    w->repaired = w->repaired || update == REPAIRED;
    return update != UNCHANGED;
}

bool session_table_update(struct script *s, bool has_view)
{
    struct query_table *t = table_of(s);
    struct session_work *w = &t->sessions;

    if (w->exists && !s->failed && atomic_exchange(&w->doubted, false)) {
        repair_projects(s, NULL, NULL);
    }
    if (w->suspect) {
        log_line(LOG_WARN, "query-table", "the session table may be damaged, and is rebuilt");
        session_table_clear(s);
        w->suspect = s->failed;
    }
    if (!w->in_round && (round_is_due(t) || (w->exists && !has_view))) {
        /* Reports read the events meanwhile, and the disk's own problem is in the status. */
        if (s->failed || hold_of(s->target, USE_SPACE) != HOLD_NONE) {
            return false;
        }
        if (!w->exists || !has_view) {
            create(s);
        }
        w->in_round = true;
        t->events.changed = w->has_project = false;
        w->project[0] = '\0';
        w->rows_seen = t->signs.rows;
        w->round_block = t->signs.last_block;
        w->round_ms = os_clock_real_ms();
        w->round_ns = os_clock_mono_ns();
    }
    while (w->in_round && !s->failed) {
        uint64_t start_ns = os_clock_mono_ns();

        if (!w->has_project) {
            w->in_round = w->has_project = next_project(s, "{{next project}}", NULL, w->project);
            w->next_round_ns = start_ns + (os_clock_mono_ns() - start_ns) * ROUND_REST;
            w->repaired = false;
        } else if (continue_project(s)) {
            return true;
        }
    }
    w->in_round = false;
    w->done_ns = s->failed ? 0 : w->round_ns;
    if (s->failed) {
        t->events.changed = true;
    } else if (!t->events.changed) {
        w->done_block = w->round_block;
    }
    return t->events.changed && w->exists;
}

static void repair_shard(struct script *s, const struct buf *scope, bool expired)
{
    struct query_table *t = table_of(s);

    if (!t->events.sorted) {
        session_table_clear(s);
    } else if (find_table(s)) {
        t->requests++;
        bool locked = script_lock(s, &t->maintenance);
        t->requests--;
        s->timeout_ms = SCRIPT_SLOW_MS;
        repair_projects(s, scope, expired ? scope : NULL);
        t->events.changed = true;
        if (locked) {
            script_unlock(&t->maintenance);
        }
        if (!expired && is_replicated(s)) { /* the table's job must not wait for all of them */
            script_await_replicas(s, SESSIONS_TABLE);
        }
        s->timeout_ms = 0;
    }
}

int session_table_repair(struct job *job, const struct buf *scope, bool expired, struct err *e)
{
    struct script *s = job->clickhouse;

    /* Just after a start, a table in time order would pass for unsorted, and lose all sessions. */
    for (const struct query_table *t = table_of(s); t != NULL; t = t->next) {
        if (t->enabled && !t->looked && !t->events.sorted) {
            return job_waits(job, START_MS, "the query table is starting");
        }
    }
    FOR_EACH_SHARD (s, !s->failed) {
        repair_shard(s, scope, expired);
    }
    return script_error(s, "cannot update the session table: ", e);
}

bool session_table_differs(struct script *s, const struct buf *scope, enum session_measure measure,
                           char project[PROJECT_NAME_MAX + 1])
{
    const char *statement = measure == SESSION_COUNT ? "{{count}}" : "{{checksum}}";
    struct build b = {.s = s};
    struct buf projects = {0};
    bool differs = false;

    if (table_of(s)->sessions.exists) {
        run(&b, measure == SESSION_COUNT ? "{{projects to count}}" : "{{projects to verify}}",
            SQL_VALUES({"scope", .text = scope},
                       {"local", .sql = LOCAL_ROWS(s->target->embedded)}));
        script_take_output(s, &projects);
    }
    for (struct slice rows = buf_slice(&projects), row;
         !differs && !s->failed && statement_next_row(&rows, &row);) {
        if (!json_member_text(row, SLICE("project"), project, PROJECT_NAME_MAX + 1)) {
            continue; /* only rows inserted by hand can have such a name */
        }
        session_plan_read(s, &b.plan, project, NULL, NULL);
        run(&b, statement,
            SQL_VALUES({"rows", .sql = "(SELECT * {{own parts}} AND NOT {{stale}})"},
                       {"size", .sql = "sum(part_size)"}, {"counted rows", .sql = "{{rows}}"}));
        int64_t stored = script_column(s, "n");
        run(&b, statement,
            SQL_VALUES({"rows", .sql = "({{event parts}})"}, {"range", .sql = "NOT {{stale}}"},
                       {"size", .sql = "count()"}, {"counted rows", .sql = "{{current events}}"}));
        differs = !s->failed && (!b.plan.intact || stored != script_column(s, "n"));
    }
    buf_free(&b.plan.project);
    buf_free(&projects);
    return differs;
}
