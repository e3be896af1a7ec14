/* The job of the query table. Each step reads the progress from ClickHouse, does a bounded piece
 * of work that is safe to repeat, and saves the progress. */
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/param.h>

#include "events/clickhouse/clickhouse_ddl.h"
#include "events/query_table/query_table_internal.h"
#include "events/query_table/session_table.h"
#include "events/schema/views.h"
#include "os/os.h"

#define FEED       QUERY_TABLE_FEED
#define STEP_ROWS  "500000"
#define QUICK_ROWS 500000u        /* are compared within a few seconds */
#define TURN_NS    (5 * NS_PER_S) /* of a shard that has more work */
#define WAIT_MS    200u
#define COLUMNS_MS 500u
#define AUDIT_REST 50u /* times as long as an audit took */

/* Progress is a tombstone in the table itself, so that it cannot outlive the rows. No project has
 * an empty name, and the date keeps it out of the events' partitions. */
#define PROGRESS_DATE "'2100-01-01 00:00:00'"

/* A position in events_v2 is a UUID followed by the project in hexadecimal. */
#define FIRST_KEY "00000000-0000-0000-0000-000000000000"

enum phase { PHASE_NONE, PHASE_COPY, PHASE_DEDUPLICATE, PHASE_MERGE, PHASE_DONE };

struct progress {
    uint64_t sequence;
    uint64_t origin; /* identifies events_v2 and the latest restore */
    uint64_t phase;
    uint64_t period;     /* the month being copied (YYYYMM), or the last day merged (YYYYMMDD) */
    uint64_t audited_ms; /* rows inserted until then have been checked for duplicates */
    char key[VALUE_BYTES];
};

struct catalog {
    uint64_t table, feed, in_use, sessions, sessions_view;
    uint64_t replicated; /* events_v2 is; 2 if its DDL must name a cluster */
    uint64_t origin, now_ms;
    uint64_t bytes; /* of events_v2 */
};

/* A statement of its own, because as_select parses the definition of each table that is listed. */
#define USES_QUERY_TABLE                                                             \
    "SELECT countIf(position(as_select, '" QUERY_TABLE "') > 0) FROM system.tables " \
    "WHERE database = 'q' AND name = 'events'"

static struct catalog read_catalog(struct script *s)
{
    struct query_table *t = table_of(s);
    struct catalog c = {0};

    script_run(s,
               "WITH startsWith(engine, 'Replicated') AS replica "
               "SELECT concat(arrayStringConcat([countIf(name = '" SESSIONS_TABLE
               "'), countIf(name = '" SESSION_PARTS_VIEW "'), countIf(name = '" QUERY_TABLE
               "'), countIf(name = '" FEED "'), ifNull((" USES_QUERY_TABLE "), 0), "
               "sumIf(2 * replica + startsWith(engine, 'Shared'), name = '" EVENTS_TABLE "'), "
               "sumIf(cityHash64(if(replica, '', toString(uuid)), '%" PRId64
               "'), name = '" EVENTS_TABLE "'), "
               "toUInt64(" NOW_MS "), sumIf(ifNull(total_bytes, 0), name = '" EVENTS_TABLE
               "')], ' '), ' ', maxIf(extract(comment, '^" CLUSTER_COMMENT
               "([[:word:].{}-]{1,100})$'), "
               "replica AND name = '" QUERY_TABLE
               "')) AS value FROM system.tables WHERE database IN ('" PROPERTY_DATABASE
               "', '" EVENTS_DATABASE "') AND name IN ('" EVENTS_TABLE "', '" QUERY_TABLE
               "', '" FEED "', '" SESSIONS_TABLE "', '" SESSION_PARTS_VIEW "') SETTINGS " NO_JIT,
               t->last_restore);
    const char *cluster = script_numbers(s, (uint64_t *[]){&c.sessions, &c.sessions_view, &c.table,
                                                           &c.feed, &c.in_use, &c.replicated,
                                                           &c.origin, &c.now_ms, &c.bytes, NULL});
    if (cluster == NULL) {
        script_fail(s, "ClickHouse did not list its tables");
        return c;
    }
    t->replicated = c.replicated != 0;
    t->sessions.exists = c.sessions != 0;
    t->on_cluster[0] = '\0';
    if (cluster[0] != '\0') {
        (void)snprintf(t->on_cluster, sizeof t->on_cluster, " ON CLUSTER '%.100s'", cluster);
    }
    return c;
}

static struct progress read_progress(struct script *s)
{
    struct progress p = {0};

    script_run(s, "SELECT properties AS value FROM " BY_TIME " WHERE project = '' AND "
                  "received_at = " PROGRESS_DATE " ORDER BY revision DESC LIMIT 1" READ_SETTINGS);
    const char *key = script_numbers(
        s, (uint64_t *[]){&p.sequence, &p.origin, &p.phase, &p.period, &p.audited_ms, NULL});
    if (key == NULL || key[strspn(key, "-0123456789abcdefABCDEF")] != '\0' ||
        p.phase > PHASE_DONE) {
        return (struct progress){0};
    }
    (void)snprintf(p.key, sizeof p.key, "%s", key);
    return p;
}

/* The baseline is saved with the progress, so that a change just before a restart is noticed. */
static void read_baseline(struct script *s)
{
    struct baseline *b = &table_of(s)->baseline;

    script_run(s, "SELECT context AS value FROM " BY_TIME " WHERE project = '' AND "
                  "received_at = " PROGRESS_DATE " ORDER BY revision DESC LIMIT 1" READ_SETTINGS);
    b->known = script_numbers(s, (uint64_t *[]){&b->rows, &b->mutation, NULL}) != NULL;
}

static void save_progress(struct script *s, struct progress *p)
{
    const struct baseline *b = &table_of(s)->baseline;
    char baseline[48] = "";

    if (b->known) {
        (void)snprintf(baseline, sizeof baseline, "%" PRIu64 " %" PRIu64, b->rows, b->mutation);
    }
    p->sequence++;
    script_run(
        s,
        "INSERT INTO " BY_TIME
        " (received_at, is_deleted, revision, properties, context) SELECT " PROGRESS_DATE
        ", 1, %" PRIu64 ", '%" PRIu64 " %" PRIu64 " %" PRIu64 " %" PRIu64 " %" PRIu64 " %s', '%s'",
        p->sequence, p->sequence, p->origin, p->phase, p->period, p->audited_ms, p->key, baseline);
}

/* The embedded engine points the view back at events_v2 whenever it starts. */
static void point_view(struct script *s, const char *table)
{
    if (s->target->embedded) {
        script_run(s, EMBEDDED_VIEW("events", EVENTS_VIEW_LIST, "%s"), table);
    } else {
        script_run(s, "CREATE OR REPLACE VIEW q.events%s AS " EXTERNAL_ROWS(EVENTS_VIEW_LIST, "%s"),
                   table_of(s)->on_cluster, table);
    }
}

void query_table_clear(struct script *s)
{
    struct catalog c = read_catalog(s);

    if (c.sessions) {
        session_table_clear(s);
    }
    if (c.in_use || table_of(s)->on_cluster[0] != '\0') { /* another replica may use it */
        point_view(s, EVENTS_TABLE);
    }
    if (c.feed && script_lock(s, &table_of(s)->inserts)) {
        script_run(s, "DROP VIEW IF EXISTS " EVENTS_DATABASE "." FEED "%s SYNC",
                   table_of(s)->on_cluster);
        script_unlock(&table_of(s)->inserts);
    }
    if (c.table) {
        script_run(s, "TRUNCATE TABLE " BY_TIME " SETTINGS max_table_size_to_drop = 0");
    }
}

/* ---- building ---- */

static void next_month(struct script *s, struct progress *p)
{
    script_run(s,
               "SELECT toString(toYYYYMM(min(received_at))) AS value FROM " TABLE_NAME
               " WHERE toYYYYMM(received_at) > %" PRIu64 " HAVING count() > 0" READ_SETTINGS,
               p->period);
    p->period = script_number(s);
}

static void begin(struct script *s, const struct catalog *c, struct progress *p)
{
    *p = (struct progress){.origin = c->origin, .audited_ms = c->now_ms, .key = FIRST_KEY};
    query_table_clear(s);
    if (!c->table) {
        script_run(s, "CREATE TABLE IF NOT EXISTS " BY_TIME QUERY_TABLE_DEFINITION);
    }
    table_of(s)->columns.has_views = false;
    query_table_take_baseline(s);
    /* No insert is running, so each row is either fed or already there to be copied. */
    if (script_lock(s, &table_of(s)->inserts)) {
        script_run(s,
                   "CREATE MATERIALIZED VIEW IF NOT EXISTS " EVENTS_DATABASE "." FEED
                   "%s" FEED_DEFINITION,
                   table_of(s)->on_cluster);
        next_month(s, p);
        script_unlock(&table_of(s)->inserts);
    }
    p->phase = p->period != 0 ? PHASE_COPY : PHASE_DONE;
}

#define RANGE_BYTES (6 * VALUE_BYTES)

static void add_bound(char range[RANGE_BYTES], const char *comparison, const char *key)
{
    const char *project = key + strnlen(key, UUID_TEXT_LEN);
    size_t used = strlen(range);

    (void)snprintf(
        range + used, RANGE_BYTES - used,
        " AND (project %c unhex('%.476s') OR project = unhex('%.476s') AND uuid %s '%.36s')",
        comparison[0], project, project, comparison, key);
}

/* Narrows the condition `range` to the next rows from p->key on. True if they are the last. */
static bool next_range(struct script *s, struct progress *p, char range[RANGE_BYTES])
{
    add_bound(range, ">=", p->key);
    script_run(s,
               "SELECT concat(toString(uuid), hex(project)) AS value FROM (SELECT project, uuid "
               "FROM " TABLE_NAME " WHERE %s ORDER BY project, uuid LIMIT 1 OFFSET " STEP_ROWS
               ")" READ_SETTINGS,
               range);
    bool last = s->value[0] == '\0';
    if (!last) {
        add_bound(range, "<", s->value);
    }
    (void)snprintf(p->key, sizeof p->key, "%s", last ? FIRST_KEY : s->value);
    return last;
}

/* The copy must not fill the disk that intake needs. */
static void check_space(struct script *s)
{
    script_run(s, "SELECT toString(filesystemAvailable() + sumIf(total_bytes, name = '" QUERY_TABLE
                  "') < 2 * sumIf(total_bytes, name = '" EVENTS_TABLE "')) AS value "
                  "FROM system.tables WHERE database = '" EVENTS_DATABASE "'");
    if (script_number(s) != 0) {
        script_fail(
            s, "building the query table needs free disk space of twice the size of " EVENTS_TABLE
               "; free some, or set query_table to off");
    }
}

static void copy(struct script *s, struct progress *p)
{
    char range[RANGE_BYTES];

    if (s->target->embedded) {
        check_space(s);
    }
    (void)snprintf(range, sizeof range, "toYYYYMM(received_at) = %" PRIu64, p->period);
    bool last = next_range(s, p, range);
    if (script_lock(s, &table_of(s)->copying)) {
        /* FINAL leaves out tombstones, which must still hide an original that arrives late. */
        script_run(s,
                   "INSERT INTO " BY_TIME " (" COPY_COLUMNS ") SELECT * FROM (SELECT " COPY_COLUMNS
                   " FROM " TABLE_NAME " FINAL WHERE %s UNION ALL SELECT " COPY_COLUMNS
                   " FROM " TABLE_NAME " PREWHERE is_deleted = 1 WHERE %s)" COPY_SETTINGS(1),
                   range, range);
        script_unlock(&table_of(s)->copying);
    }
    if (last) {
        next_month(s, p);
        p->phase = p->period != 0 ? PHASE_COPY : PHASE_DEDUPLICATE;
    }
}

/* Months were copied separately, so a UUID that is stored in two of them was copied twice. */
static void deduplicate(struct script *s, struct progress *p)
{
    char range[RANGE_BYTES] = "1", source[RANGE_BYTES + 64];

    if (next_range(s, p, range)) {
        p->phase = PHASE_MERGE;
    }
    (void)snprintf(source, sizeof source, TABLE_NAME " WHERE %s", range);
    query_table_hide_duplicates(s, source, "1");
}

/* The copied parts overlap in time, and FINAL is fast only where they do not. */
static void merge(struct script *s, struct progress *p)
{
    script_run(s,
               "SELECT toString(toYYYYMMDD(min(received_at))) AS value FROM " BY_TIME
               " WHERE toYYYYMMDD(received_at) > %" PRIu64 " AND toYYYYMMDD(received_at) < 21000101"
               " HAVING count() > 0" READ_SETTINGS,
               p->period);
    p->period = script_number(s);
    if (p->period == 0) {
        p->phase = PHASE_DONE;
    } else {
        script_run(s,
                   "OPTIMIZE TABLE " BY_TIME " PARTITION %" PRIu64
                   " FINAL SETTINGS optimize_skip_merged_partitions = 1",
                   p->period);
    }
}

/* ---- a complete table ---- */

/* Compares the rows inserted since the last audit with all others. True if some are left. */
static bool audit(struct script *s, struct progress *p, uint64_t now_ms)
{
    char source[256];
    uint64_t until_ms = 0, more = 0;

    if (script_lock(s, &table_of(s)->inserts)) { /* waits for inserts that began before now_ms */
        script_unlock(&table_of(s)->inserts);
    }
    script_run(s,
               "SELECT concat(toString(max(inserted_at)), ' ', toString(count() = " STEP_ROWS
               ")) AS value FROM (SELECT inserted_at FROM " BY_TIME " WHERE inserted_at > %" PRIu64
               " AND inserted_at < %" PRIu64 " ORDER BY inserted_at LIMIT " STEP_ROWS
               ") HAVING count() > 0" READ_SETTINGS,
               p->audited_ms, now_ms);
    if (script_numbers(s, (uint64_t *[]){&until_ms, &more, NULL}) == NULL) {
        return false;
    }
    (void)snprintf(source, sizeof source,
                   BY_TIME " WHERE uuid IN (SELECT uuid FROM " BY_TIME
                           " WHERE inserted_at > %" PRIu64 " AND inserted_at <= %" PRIu64 ")",
                   p->audited_ms, until_ms);
    query_table_hide_duplicates(s, source, "1");
    p->audited_ms = until_ms;
    save_progress(s, p);
    return more;
}

static int maintain(struct job *job, const struct catalog *c, struct progress *p)
{
    struct script *s = job->clickhouse;
    struct query_table *t = table_of(s);
    uint64_t start_ns = os_clock_mono_ns();
    bool just_built = t->state == TABLE_BUILDING;
    const struct baseline before = t->baseline;
    /* After a start, queries need not wait for a slow comparison, just as at any other time. */
    bool compares_later = t->state == TABLE_STARTING && before.known && before.rows > QUICK_ROWS;

    if (!compares_later && !query_table_check_drift(s, job->db, c->bytes)) {
        return JOB_AGAIN;
    }
    /* After inserts, the audit saves the baseline. */
    if (!before.known || t->baseline.rows < before.rows ||
        t->baseline.mutation != before.mutation) {
        save_progress(s, p);
    }
    if (just_built || (c->in_use && start_ns >= t->next_audit_ns)) {
        if (audit(s, p, c->now_ms) && just_built) {
            return JOB_AGAIN;
        }
        t->next_audit_ns = just_built ? 0 : start_ns + (os_clock_mono_ns() - start_ns) * AUDIT_REST;
    }
    if (!c->in_use) {
        point_view(s, QUERY_TABLE);
    }
    bool columns_change = query_table_update_columns(s, t->replicated ? NULL : job->db);
    if (!s->failed) {
        query_table_report_current(t);
        t->state = TABLE_READY;
    }
    if (compares_later ||
        (table_has_columns(t) && session_table_update(s, c->sessions_view != 0))) {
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
    struct catalog c = read_catalog(s);
    struct progress p = c.table && c.feed ? read_progress(s) : (struct progress){0};

    if (c.replicated == 2 && table_of(s)->on_cluster[0] == '\0') {
        script_fail(s, "with replicated tables, run the output of `tallyman clickhouse ddl` to "
                       "create the query table, or set query_table to off");
    }
    if (s->failed) {
        return 0;
    }
    p.phase = p.origin == c.origin ? p.phase : PHASE_NONE;
    s->timeout_ms = p.phase != PHASE_NONE ? SCRIPT_SLOW_MS : 0;
    if (p.phase != PHASE_NONE && !table_of(s)->baseline.known) {
        read_baseline(s);
    }
    if (p.phase == PHASE_DONE) {
        return maintain(job, &c, &p);
    }
    table_of(s)->state = TABLE_BUILDING;
    if (!script_may(s, USE_SPACE)) {
        return JOB_AGAIN;
    }
    if (p.phase == PHASE_NONE) {
        begin(s, &c, &p);
    } else if (p.phase == PHASE_COPY) {
        copy(s, &p);
    } else if (p.phase == PHASE_DEDUPLICATE) {
        deduplicate(s, &p);
    } else {
        merge(s, &p);
    }
    save_progress(s, &p);
    return JOB_AGAIN;
}

static int step_shard(struct job *job, struct err *e)
{
    struct script *s = job->clickhouse;
    struct query_table *t = table_of(s);
    int r = 0;

    if (t->consent && !t->enabled) {
        query_table_check_rights(s);
    }
    if (t->state == TABLE_OFF) {
        return s->hold == HOLD_NONE ? script_error(s, "", e) : 0;
    }
    query_table_store_suggestions(t, job->worker);
    if (!t->enabled && s->target->embedded) {
        s->use = USE_READ; /* no other server uses this table, so it is emptied during a pause */
    }
    if (!script_may(s, s->use)) {
        return t->state == TABLE_BUILDING ? JOB_AGAIN : 0;
    }
    if (t->requests != 0 || !script_lock(s, &t->maintenance)) {
        job->next_ms = WAIT_MS;
        return JOB_RETRY;
    }
    if (t->enabled && t->damaged) {
        t->state = TABLE_BUILDING;
        r = job_waits(job, WAIT_MS, "a damaged table is being emptied");
    } else if (t->enabled) {
        r = advance(job);
    } else {
        query_table_clear(s);
        (void)query_table_update_columns(s, NULL);
        t->state = s->failed ? TABLE_STARTING : TABLE_OFF;
    }
    script_unlock(&t->maintenance);
    if (s->unreachable && s->target->embedded) { /* delivery reports that */
        job->next_ms = WAIT_MS;
        return JOB_RETRY;
    }
    if (s->failed && t->failed != NULL) {
        t->failed(s->result.code);
    }
    return s->failed ? script_error(s, "", e) : r;
}

/* Shards take turns. One that fails does not hold up the others' work. */
int query_table_step(struct job *job, struct err *e)
{
    struct script *s = job->clickhouse;
    int result = 0, failure = 0;
    bool at_once = false;
    uint64_t unset_ms = job->next_ms, next_ms = unset_ms;

    FOR_EACH_SHARD (s, s->hold == HOLD_NONE) {
        struct err cause = {0};
        uint64_t until_ns = s->target->shard != 0 ? os_clock_mono_ns() + TURN_NS : 0;
        bool more;
        int r;

        script_recover(s);
        do {
            s->timeout_ms = 0;
            job->next_ms = unset_ms;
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
    }
    job->next_ms = at_once && s->hold == HOLD_NONE ? 0 : next_ms;
    return failure != 0 ? failure : result;
}
