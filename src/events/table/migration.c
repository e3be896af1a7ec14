/* Replaces an events_v2 in UUID order by one in time order.
 *
 * A materialized view, the feed, sends every insert to the new table too, and the deleter deletes
 * from both. A pass copies each month whose checksums differ, and then the tables are exchanged. A
 * crash starts another pass, so no stored progress is trusted. */
#include <stdio.h>

#include "base/log.h"
#include "events/clickhouse/clickhouse_ddl.h"
#include "events/clickhouse/reconcile_request.h"
#include "events/engine/cold.h"
#include "events/table/query_table_internal.h"
#include "events/table/removal.h"
#include "os/file.h"
#include "os/os.h"
#include "store/disk_reserve.h"

#define NEXT       EVENTS_DATABASE "." NEXT_TABLE
#define FIRST_KEY  "00000000-0000-0000-0000-000000000000"
#define TIMEOUT_MS (24u * 3600 * 1000)
#define POLL_MS    500u

#define COMPARISON_REST 50u /* times as long as it took to compare a kept table */
#define HAS_DETACHED    " has detached parts; attach or drop those in system.detached_parts"

/* Sends `sql` with the values of the migration's present position, and one more. */
static bool send_with(struct script *s, const char *sql, const char *name, const char *value)
{
    const struct migration *m = &table_of(s)->migration;

    return query_table_send(
        s, sql,
        SQL_VALUES({name, .sql = value}, {"month", .sql = NUMBER_TEXT(m->month)},
                   {"last id", .sql = NUMBER_TEXT(m->last_id)}, {"key", .sql = m->key},
                   {"view columns", .sql = EVENTS_VIEW_COLUMNS},
                   {"old definition", .sql = UUID_ORDER_DEFINITION},
                   {"tier settings", .sql = s->target->embedded ? ", " COLD_SETTINGS : ""}));
}

static bool send_sql(struct script *s, const char *sql)
{
    return send_with(s, sql, "", "");
}

static bool has_no_detached_parts(struct script *s, const char *table)
{
    enum detached_parts parts = clickhouse_detached_parts(s, table);

    if (parts == DETACHED_SOME) {
        query_table_note_kept(table_of(s), table, "it" HAS_DETACHED);
    } else if (parts == DETACHED_UNKNOWN && !s->failed) {
        query_table_note_kept(
            table_of(s), table,
            "it may have detached parts; grant clickhouse_user SELECT ON system.detached_parts");
    }
    return parts == DETACHED_NONE;
}

/* True if events_v2 has every event of the table. */
static bool is_redundant(struct script *s, const char *table)
{
    struct leftover *l = leftover_of(table_of(s), table);
    uint64_t began_ns = os_clock_mono_ns();
    char reason[300];

    send_with(s, "{{stored rows}}", "table", table);
    uint64_t rows = (uint64_t)script_column(s, "n");
    if (s->failed || (l->kept && rows == l->rows && began_ns < l->next_ns)) {
        return false;
    }
    if (rows == 0 ||
        (send_with(s, "{{missing events}}", "table", table) && script_column(s, "missing") == 0)) {
        return true;
    }
    if (!s->failed) {
        (void)snprintf(reason, sizeof reason,
                       "it has %lld events that " EVENTS_TABLE " lacks; insert them there",
                       (long long)script_column(s, "missing"));
    } else if (s->result.code != 0) {
        (void)snprintf(reason, sizeof reason, "its comparison failed: %s", s->result.text);
        script_recover(s);
    } else {
        return false;
    }
    l->rows = rows;
    l->next_ns = began_ns + (os_clock_mono_ns() - began_ns) * COMPARISON_REST;
    query_table_note_kept(table_of(s), table, reason);
    return false;
}

/* Without the feed's target, every insert would fail. Detached parts are looked for twice: to save
 * the comparison, and because one may be detached during it. */
bool migration_drop(struct script *s, const char *table, const char *on_cluster,
                    enum comparison comparison)
{
    struct query_table *t = table_of(s);

    if (!leftover_of(t, table)->kept && script_hold_inserts(s, TABLE_NAME)) {
        script_run(s, "DROP VIEW IF EXISTS " EVENTS_DATABASE ".%s_feed%s SYNC", table, on_cluster);
        script_release_inserts(s);
        t->migration = (struct migration){0};
    }
    if (comparison == COMPARE_FIRST &&
        !(has_no_detached_parts(s, table) && is_redundant(s, table))) {
        return false;
    }
    if (!has_no_detached_parts(s, table)) {
        return false;
    }
    query_table_note_kept(t, table, NULL);
    return removal_run(
        s, &(struct removal){
               {.reason = REMOVAL_COPY}, REMOVE_TABLE, table, .what = slice_cstr(on_cluster)});
}

/* A detached month could not be attached to the new table. If the user may not list detached parts,
 * the migration goes ahead, and the old table is kept. */
const char *migration_obstacle(struct script *s)
{
    struct query_table *t = table_of(s);

    if (clickhouse_detached_parts(s, EVENTS_TABLE) == DETACHED_SOME) {
        t->migration.begun = false;
        return "the migration waits, because " EVENTS_TABLE HAS_DETACHED;
    }
    return t->no_exchange[0] != '\0' ? t->no_exchange : NULL;
}

static bool is_unchanged(struct script *s)
{
    return send_sql(s, "{{old table}}") && script_column(s, "unchanged") != 0;
}

bool migration_prepare(struct script *s, const struct catalog *c)
{
    char *uuid = table_of(s)->uuid, ttl[128];

    if (!is_unchanged(s)) {
        return false;
    }
    script_text(s, "uuid", uuid, UUID_TEXT_LEN + 1);
    if (!c->next_is_current) {
        script_text(s, "ttl", ttl, sizeof ttl);
        if (c->next && !migration_drop(s, NEXT_TABLE, "", COMPARE_FIRST)) {
            return false;
        }
        script_run(s, "CREATE TABLE " NEXT TIME_ORDER_DEFINITION_WITH("%s") "%s COMMENT '%s%s'",
                   ttl, ttl[0] != '\0' ? ", " COLD_SETTINGS : "", REPLACES_COMMENT, uuid);
        job_wake(JOB_ENGINE_SPACE);
        log_line(LOG_INFO, "query-table", "sorting " EVENTS_TABLE " by time");
    }
    return true;
}

/* The migration must not fill the disk that intake needs. */
static uint64_t reserved_bytes(const struct script *s)
{
    struct disk_reserve reserve;

    disk_reserve_read(&reserve);
    return s->target->embedded ? disk_reserve_floor(&reserve, DISK_FOR_MAINTENANCE) : 0;
}

static void check_space(struct script *s)
{
    char text[200];

    send_with(s, "{{missing space}}", "reserve", NUMBER_TEXT(reserved_bytes(s)));
    if (script_column(s, "mebibytes") != 0) {
        (void)snprintf(text, sizeof text,
                       "the migration of " EVENTS_TABLE " waits for %lld MiB more of free disk "
                       "space; until then queries are correct but slow",
                       (long long)script_column(s, "mebibytes"));
        script_fail(s, text);
    }
}

/* ---- a pass ---- */

static void next_month(struct script *s, struct migration *m)
{
    if (send_sql(s, "{{next month}}")) {
        m->month = (uint64_t)script_column(s, "month");
        m->copied = false;
        script_text(s, "saved_key", m->key, sizeof m->key);
    }
}

static void begin_pass(struct script *s, struct migration *m, uint64_t now_ms)
{
    /* The old table hides these rows, and the new one would show them. */
    if (duplicates_remove(s, SQL_VALUES({"candidates", .sql = "1"}))) {
        return;
    }
    table_of(s)->audit = (struct audit){.all_ms = now_ms, .gaps_ms = now_ms};
    *m = (struct migration){0};
    m->last_id =
        (uint64_t)script_count(s, "SELECT max(event_id) AS n FROM " TABLE_NAME READ_SETTINGS);
    query_table_await_inserts(s);
    next_month(s, m);
    m->begun = !s->failed;
}

/* FINAL is fast only where parts do not overlap. One OPTIMIZE for all days would keep all
 * replaced parts until it ends. A day without space for a second copy is not merged here. */
static void merge_days(struct script *s)
{
    struct buf days = {0};
    struct slice row;

    send_sql(s, "{{days of the month}}");
    script_take_output(s, &days);
    for (struct slice rest = buf_slice(&days); statement_next_row(&rest, &row);) {
        uint64_t needed = (uint64_t)statement_number(row, "bytes") + reserved_bytes(s);

        if ((uint64_t)script_count(s, "SELECT filesystemAvailable() AS n") >= needed) {
            send_with(s, "{{merge the day}}", "day", NUMBER_TEXT(statement_number(row, "day")));
        }
    }
    buf_free(&days);
}

static void copy_range(struct script *s, struct migration *m)
{
    char end[KEY_BYTES];

    check_space(s);
    send_sql(s, "{{end of the range}}");
    script_text(s, "end_key", end, sizeof end);
    if (script_lock(s, &table_of(s)->copying)) {
        send_with(s, "{{copy}}", "end", end);
        script_unlock(&table_of(s)->copying);
    }
    if (end[0] == '\0') {
        merge_days(s);
    }
    if (script_run(s, "ALTER TABLE " NEXT " MODIFY COMMENT '" REPLACES_COMMENT "%s %llu %s'",
                   table_of(s)->uuid, (unsigned long long)m->month, end)) {
        memcpy(m->key, end, sizeof end);
    }
}

static bool agree(struct script *s, const char *rows)
{
    return send_with(s, "{{comparison}}", "rows", rows) && script_column(s, "checksums") == 1;
}

static bool month_agrees(struct script *s)
{
    if (send_sql(s, "{{copied rows}}") && script_column(s, "n") == 0 &&
        !table_of(s)->migration.copied) {
        return false;
    }
    if (agree(s, "{{in the month}} AND event_id <= {{last id}}")) {
        return true;
    }
    /* An insert may have reached only one table so far. */
    if (!script_hold_inserts(s, TABLE_NAME)) {
        return false;
    }
    bool agrees = agree(s, "{{in the month}}");
    script_release_inserts(s);
    return agrees;
}

static void check_month(struct script *s, struct migration *m)
{
    if (month_agrees(s)) {
        next_month(s, m);
        return;
    }
    /* If the damage is in the old table, the copy fails too. */
    if (s->failed && table_of(s)->failed != NULL && table_of(s)->failed(s->result.code)) {
        script_recover(s);
    }
    bool again = m->copied && !s->failed;
    send_sql(s, "{{empty the month}}");
    if (script_column(s, "days") != 0) {
        char sql[1200];

        script_text(s, "statement", sql, sizeof sql);
        (void)removal_run(
            s, &(struct removal){
                   {.reason = REMOVAL_COPY}, REMOVE_PARTS, NEXT_TABLE, .what = slice_cstr(sql)});
    }
    if (!s->failed) {
        m->copied = true;
        memcpy(m->key, FIRST_KEY, sizeof FIRST_KEY);
    }
    if (again) {
        script_fail(s, "a month of " EVENTS_TABLE " differs from its copy, and is copied again");
    }
}

/* ---- the exchange ---- */

/* Compares what the pass has left out, and the number of events, while nothing can change.
 * No lock stops the operator's ALTER, so the definition is checked last. */
static void exchange(struct script *s)
{
    struct query_table *t = table_of(s);

    if (!script_hold_inserts(s, TABLE_NAME)) {
        return;
    }
    if (script_lock(s, &t->copying)) {
        t->migration.begun = agree(s, "event_id > {{last id}}") && send_sql(s, "{{last check}}") &&
                             script_column(s, "equal") != 0;
        if (t->migration.begun && script_column(s, "hidden") != 0) {
            script_fail(s, "a row policy hides events from clickhouse_user, so the migration "
                           "cannot replace " EVENTS_TABLE);
        } else if (t->migration.begun && migration_obstacle(s) == NULL && is_unchanged(s)) {
            t->generation++;
            t->events.sorted = script_run(s, "EXCHANGE TABLES " TABLE_NAME " AND " NEXT);
            if (s->result.code == CODE_UNSUPPORTED_METHOD) {
                (void)snprintf(t->no_exchange, sizeof t->no_exchange,
                               "the migration needs a file system with atomic exchange, and tries "
                               "again at the next start: %s",
                               s->result.text);
                script_recover(s);
            }
            script_run(s, "DROP VIEW IF EXISTS " NEXT "_feed SYNC");
        }
        script_unlock(&t->copying);
    }
    script_release_inserts(s);
}

static int finish(struct job *job, struct script *s)
{
    struct query_table *t = table_of(s);
    struct err e = {0};
    /* A backup or a recovery holds this lock, and needs one table throughout. */
    int lock = t->watch_exchange != NULL ? os_lock_dir(s->target->data, "engine/data") : -1;

    if (t->watch_exchange == NULL) {
        exchange(s);
    } else if (lock < 0) {
        return job_waits(job, POLL_MS, hold_text(HOLD_COPY));
    } else if (t->watch_exchange(exchange, s, &e) != 0) {
        if (e.code == ERR_CORRUPT && !t->events.sorted && !s->failed) {
            migration_drop(s, NEXT_TABLE, "", JUST_COMPARED);
        }
        script_fail(s, e.text);
    }
    if (t->events.sorted) {
        migration_drop(s, NEXT_TABLE, "", JUST_COMPARED);
        script_reset(s, false); /* the next check records the new table's identity */
        log_line(LOG_INFO, "query-table", EVENTS_TABLE " is now sorted by time");
    }
    if (lock >= 0) {
        (void)os_close(lock);
    }
    return JOB_AGAIN;
}

int migration_advance(struct job *job, const struct catalog *c)
{
    struct script *s = job->clickhouse;
    struct query_table *t = table_of(s);
    struct migration *m = &t->migration;

    t->state = TABLE_BUILDING;
    s->timeout_ms = TIMEOUT_MS;
    /* An operator's mutation may have changed a month that was compared. */
    if (query_table_read_signs(s, &t->signs)) {
        reconcile_soon(RECONCILE_CHANGES); /* the new table will not list the mutation */
        m->begun = false;
    }
    if (!c->feed || !c->next_is_current) {
        *m = (struct migration){0};
        check_space(s);
        send_sql(s, "{{create the feed}}");
    } else if (!script_may(s, USE_SPACE)) {
        return JOB_AGAIN;
    } else if (!m->begun) {
        begin_pass(s, m, c->now_ms);
    } else if (m->key[0] != '\0') {
        copy_range(s, m);
    } else if (m->month != 0) {
        check_month(s, m);
    } else if (t->signs.mutating) {
        return job_waits(job, POLL_MS, "the migration waits for a mutation of " EVENTS_TABLE);
    } else {
        return finish(job, s);
    }
    return JOB_AGAIN;
}
