/* The job that migrates events_v2 and then maintains it. Each step reads the state from ClickHouse,
 * and does a bounded piece of work that is safe to repeat. */
#include <sys/param.h>

#include "events/schema/views.h"
#include "events/table/query_table_internal.h"
#include "events/table/removal.h"
#include "events/table/sessions/session_table.h"
#include "os/os.h"

SQL_FILE(query_table_job_sql, "src/events/table/query_table_job.sql");

#define TURN_NS    (5 * NS_PER_S) /* of a shard that has more work */
#define WAIT_MS    200u
#define COLUMNS_MS 500u
#define KEPT                                                                                   \
    EVENTS_TABLE " is replicated or has your own changes, so it stays in UUID order; run the " \
                 "output of `tallyman clickhouse ddl --migrate`"
#define UNFINISHED                                                                 \
    "the output of `tallyman clickhouse ddl --migrate` has not finished, and has " \
    "left " SORTED_TABLE " or " REPLACED_TABLE "; compare it with " EVENTS_TABLE ", and drop it"
#define ON_A_REPLICA                                        \
    "a replica has it; compare it there with " EVENTS_TABLE \
    ", and drop it and its view " NEXT_TABLE "_feed"
#define LISTED_MUTATION_MIN UINT64_C(1000000000000000)
#define REPLACE_EVENTS_VIEW "CREATE OR REPLACE VIEW q.events%s AS " EXTERNAL_EVENTS

void query_table_put(struct script *s, const char *sql, const struct sql_value *values)
{
    const struct sql_scope common = {
        query_table_job_sql,
        SQL_VALUES({"columns", .sql = ALL_COLUMNS}, {"in time order", .sql = IN_TIME_ORDER},
                   {"database", .sql = s->target->database ? s->target->database : EVENTS_DATABASE},
                   {"local", .sql = LOCAL_ROWS(s->target->embedded)},
                   {"reading", .sql = READ_SETTINGS}, {"copying", .sql = COPY_SETTINGS(1)}),
        NULL};

    sql_expand(&s->sql, sql, &(struct sql_scope){NULL, values, &common});
}

bool query_table_send(struct script *s, const char *sql, const struct sql_value *values)
{
    query_table_put(s, sql, values);
    return script_send(s);
}

static struct catalog read_catalog(struct script *s)
{
    struct query_table *t = table_of(s);
    const struct sql_value *values = SQL_VALUES(
        {"has condition cache", .sql = s->target->embedded ? "1" : "{{lists condition cache}}"});

    if (query_table_send(s, "{{catalog}}", values) && script_column(s, "has_events") == 0) {
        script_fail(s, "ClickHouse did not list " EVENTS_TABLE);
    }
    if (!s->failed) {
        t->events.sorted = script_column(s, "sorted") != 0;
        t->replicated = script_column(s, "replicated") != 0;
        t->needs_cluster = script_column(s, "needs_cluster") != 0;
        t->sessions.exists = script_column(s, "has_sessions") != 0;
        t->sessions.lacks_condition_cache = script_column(s, "has_condition_cache") == 0;
        t->columns.sparse = script_column(s, "sparse") != 0;
        t->looked = true;
    }
    return (struct catalog){.sorted = t->events.sorted,
                            .next = script_column(s, "has_next") != 0,
                            .next_is_current = script_column(s, "next_is_current") != 0,
                            .feed = script_column(s, "has_feed") != 0,
                            .retired = script_column(s, "has_retired") != 0,
                            .retired_feed = script_column(s, "has_retired_feed") != 0,
                            .printed_leftover = script_column(s, "has_printed_leftover") != 0,
                            .sessions_view = script_column(s, "has_sessions_view") != 0,
                            .now_ms = (uint64_t)script_column(s, "now_ms"),
                            .bytes = (uint64_t)script_column(s, "bytes")};
}

bool query_table_read_signs(struct script *s, struct signs *signs)
{
    struct query_table *t = table_of(s);

    if (!script_hold_inserts(s, TABLE_NAME)) {
        return false;
    }
    bool listed = !s->target->embedded;
    if (listed && !query_table_send(s, "{{listed signs}}",
                                    SQL_VALUES({"own mutation", .sql = OWN_MUTATION_TEXT}))) {
        listed = t->replicated || !script_allow(s, CODE_ACCESS_DENIED);
    }
    const char *numbering = s->target->embedded ? BLOCK_NUMBERING : "0";
    /* An external server may not offer the table function. */
    if (!listed && !query_table_send(s, "{{signs}}", SQL_VALUES({"numbering", .sql = numbering})) &&
        !s->unreachable && s->hold == HOLD_NONE) {
        script_recover(s);
        (void)query_table_send(s, "SELECT count() AS rows FROM " TABLE_NAME "{{reading}}", NULL);
    }
    uint64_t mutation = (uint64_t)script_column(s, "latest");
    signs->mutating = script_column(s, "mutating") != 0;
    /* A number from system.mutations cannot be compared with one from a part's name. */
    if (!listed && signs->mutation > LISTED_MUTATION_MIN) {
        signs->mutation = 0;
    }
    bool finished = !signs->mutating && mutation > signs->mutation;
    bool direct = (uint64_t)script_column(s, "latest_direct") > signs->mutation;
    if (!s->failed) {
        signs->known = true;
        signs->last_block = s->target->embedded ? (uint64_t)script_column(s, "last_block") : 0;
        signs->numbering = (uint64_t)script_column(s, "numbering");
        signs->rows = (uint64_t)script_column(s, "rows");
        signs->mutation = finished ? mutation : signs->mutation;
        signs->inserted = t->events.inserted;
    }
    script_release_inserts(s);
    return finished && (listed ? direct : !atomic_exchange(&t->own_mutation, false));
}

/* The embedded engine has replaced the view `events` itself. */
static void stop_reading_retired(struct script *s, const char *on_cluster)
{
    if (!s->target->embedded && !script_run(s, REPLACE_EVENTS_VIEW, on_cluster) &&
        script_allow(s, CODE_UNSUPPORTED_METHOD)) { /* no atomic exchange */
        script_run(s, "DROP VIEW q.events%s", on_cluster);
        script_run(s, REPLACE_EVENTS_VIEW, on_cluster);
    }
    if (!table_of(s)->events.sorted) {
        script_run(s, "DROP VIEW IF EXISTS " PROPERTY_DATABASE ".person_events%s", on_cluster);
        (void)script_allow(s, CODE_ACCESS_DENIED); /* then it was never created */
        script_run(s, "DROP VIEW IF EXISTS " PROPERTY_DATABASE ".events%s", on_cluster);
        (void)script_allow(s, CODE_ACCESS_DENIED);
    }
    session_table_clear(s);
}

/* A replicated table names its cluster in its comment. The printed migration's tables are only
 * reported, because they may have the operator's own columns. */
static void drop_leftovers(struct script *s, const struct catalog *c, bool needs_next)
{
    struct query_table *t = table_of(s);
    char on_cluster[128];

    if (s->failed) {
        return;
    }
    query_table_note_kept(t, SORTED_TABLE, c->printed_leftover ? UNFINISHED : NULL);
    if (c->retired) {
        (void)query_table_send(s, "{{retired cluster}}", NULL);
        (void)script_text(s, "clause", on_cluster, sizeof on_cluster);
        if (!t->retired_table.kept && (c->retired_feed || !c->sorted)) {
            stop_reading_retired(s, on_cluster);
        }
        migration_drop(s, RETIRED_TABLE, on_cluster, COMPARE_FIRST);
    } else {
        query_table_note_kept(t, RETIRED_TABLE, NULL);
    }
    if (c->next && t->needs_cluster) { /* the comparison and the DROP could reach two servers */
        query_table_note_kept(t, NEXT_TABLE, ON_A_REPLICA);
    } else if (c->next && !needs_next) {
        migration_drop(s, NEXT_TABLE, "", COMPARE_FIRST);
    } else {
        query_table_note_kept(t, NEXT_TABLE, NULL);
    }
}

/* For a table in time order. */
static int maintain(struct job *job, const struct catalog *c)
{
    struct script *s = job->clickhouse;
    struct query_table *t = table_of(s);
    bool columns_change = query_table_update_columns(s, t->replicated ? NULL : job->db);

    if (!s->failed) {
        t->state = t->columns.rebuilding ? TABLE_BUILDING : TABLE_READY;
    }
    session_check_changes(s, job->db, c->bytes);
    if (s->failed && t->replicated) { /* without system.mutations, reports must read the events */
        query_table_conclude_columns(s);
    }
    if (duplicates_audit(job, c->now_ms)) {
        return JOB_AGAIN;
    }
    if (t->state == TABLE_READY && table_has_columns(t) &&
        session_table_update(s, c->sessions_view)) {
        job->done_ns = columns_change ? 0 : t->sessions.done_ns;
        return JOB_AGAIN;
    }
    if (s->failed && !s->target->embedded) {
        query_table_conclude_columns(s);
    }
    return columns_change && !s->failed
               ? job_waits(job, COLUMNS_MS, "property columns are being filled")
               : 0;
}

static int advance(struct job *job)
{
    struct script *s = job->clickhouse;
    struct query_table *t = table_of(s);
    const struct catalog c = read_catalog(s);

    s->timeout_ms = SCRIPT_SLOW_MS;
    if (c.sorted != t->signs.sorted) {
        t->signs = (struct signs){.sorted = c.sorted};
        t->columns.has_views = false;
    }
    /* The new table also records the consent, so it is created before the retired one goes. */
    bool wanted = t->enabled && !c.sorted, adopted = script_is_adopted(s);
    bool prepared = wanted && adopted && migration_prepare(s, &c);
    if (adopted) {
        drop_leftovers(s, &c, prepared);
    }
    const char *obstacle = NULL;
    if (prepared) {
        obstacle = migration_obstacle(s);
    } else if (wanted && !adopted) {
        obstacle = hold_text(HOLD_UNADOPTED);
    } else if (wanted) {
        obstacle =
            t->next_table.kept ? "the migration waits until " NEXT_TABLE " is dropped" : KEPT;
    }
    bool migrates = prepared && obstacle == NULL;
    int r = migrates ? migration_advance(job, &c) : 0;
    if (s->failed && !s->unreachable && s->hold == HOLD_NONE && (!t->events.sorted || c.retired)) {
        query_table_note_unsorted(t, s->result.text);
    } else if (!s->failed) {
        query_table_note_unsorted(t, obstacle);
    } else if (s->result.prepare) { /* the table may have been replaced, which delivery reports */
        query_table_note_unsorted(t, NULL);
    }
    if (migrates || s->failed) {
        return r;
    }
    if (t->enabled && c.sorted) {
        return maintain(job, &c);
    }
    if (t->state != TABLE_OFF) {
        session_table_clear(s);
        (void)(c.sorted && query_table_update_columns(s, NULL));
        t->state = s->failed ? t->state : TABLE_OFF;
    }
    return c.sorted && duplicates_audit(job, c.now_ms) ? JOB_AGAIN : 0;
}

static int step_shard(struct job *job, struct err *e)
{
    struct script *s = job->clickhouse;
    struct query_table *t = table_of(s);

    if (t->consent && !t->enabled) {
        query_table_check_rights(s);
    }
    if (t->state == TABLE_OFF && !t->enabled && !t->events.sorted && !keeps_leftover(t)) {
        return s->hold == HOLD_NONE ? script_error(s, "", e) : 0;
    }
    query_table_store_suggestions(t, job->worker);
    /* Reports use the property columns while the job is held, as after a restore. */
    if (!t->looked && s->target->embedded && hold_of(s->target, s->use) != HOLD_NONE) {
        s->use = USE_READ;
        if (read_catalog(s).sorted && t->enabled) {
            t->state = TABLE_READY;
        }
        s->use = USE_DELETE;
    }
    if (!script_may(s, s->use)) {
        return t->state == TABLE_BUILDING ? JOB_AGAIN : 0;
    }
    if (t->requests != 0 || !script_lock(s, &t->maintenance)) {
        job->next_ms = WAIT_MS;
        return JOB_RETRY;
    }
    int r = advance(job);
    t->columns.has_views &= !(s->failed && s->result.prepare); /* ClickHouse may be a new one */
    script_unlock(&t->maintenance);
    if (s->unreachable && s->target->embedded) { /* delivery reports that */
        job->next_ms = WAIT_MS;
        return JOB_RETRY;
    }
    if (s->failed && t->failed != NULL) {
        (void)t->failed(s->result.code);
    }
    return s->failed ? script_error(s, "", e) : r;
}

/* Shards take turns. One that fails does not hold up the others' work. */
int query_table_step(struct job *job, struct err *e)
{
    struct script *s = job->clickhouse;
    int result = 0, failure = 0;
    bool at_once = false;
    uint64_t unset_ms = job->next_ms, next_ms = unset_ms, done_ns = UINT64_MAX;

    FOR_EACH_SHARD (s, s->hold == HOLD_NONE) {
        struct err cause = {0};
        uint64_t until_ns = s->target->shard != 0 ? os_clock_mono_ns() + TURN_NS : 0;
        bool more;
        int r;

        script_recover(s);
        do {
            s->timeout_ms = 0;
            job->next_ms = unset_ms;
            job->done_ns = 0;
            r = step_shard(job, &cause);
            more = r == JOB_AGAIN && job->next_ms == unset_ms && !s->failed;
        } while (more && os_clock_mono_ns() < until_ns);
        if (r < 0 && failure == 0) {
            failure = r;
            *e = cause;
        }
        result = MAX(result, r);
        at_once = at_once || more;
        next_ms = MIN(next_ms, job->next_ms);
        done_ns = MIN(done_ns, job_done_ns(job, r));
    }
    job->done_ns = s->hold == HOLD_NONE ? done_ns : 0;
    job->next_ms = at_once && s->hold == HOLD_NONE ? 0 : next_ms;
    return failure != 0 ? failure : result;
}
