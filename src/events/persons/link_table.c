/* A migration copies the table, compares the copy and exchanges the two. After a crash, the table
 * in use is whole in either order, and the other one is dropped. The exchange changes the tables'
 * fingerprint (person_tables.c), so every row is then sent again, with the key that SQLite has.
 *
 * The table is settled once all those rows are sent, and no stored event is later than its link.
 * Until then, and while any shard has a table of an earlier release, reports read all links. */
#include "events/persons/link_table.h"

#include <stdio.h>

#include "base/backoff.h"
#include "base/log.h"
#include "base/problem.h"
#include "events/clickhouse/clickhouse_ddl.h"
#include "events/schema/derived.h"
#include "events/schema/persons_schema.h"
#include "events/table/query_table_internal.h"
#include "events/table/removal.h"
#include "os/file.h"
#include "os/os.h"
#include "store/disk_reserve.h"
#include "store/persons/persons.h"
#include "store/projects/project_deletion.h"
#include "json/read.h"

SQL_FILE(link_table_sql, "src/events/persons/link_table.sql");

constexpr uint64_t RETRY_MS_MIN = 60'000;
constexpr uint64_t RETRY_MS_MAX = 3'600'000;
/* Reading this many links adds some 50 ms to a report. */
constexpr int64_t MANY_DAILY_LINKS = 100'000;
constexpr int LINKS_PER_SLICE = 100;

static const struct problem_kind unsorted = {
    .code = "query_table_unused",
    .title = "Reports are slow, because they read the links of all daily IDs",
    .remedy = "Fix the cause that the detail gives, or follow \"The table of links\" in "
              "docs/operations/table-migration.md."};

static atomic_bool is_settled;

bool link_table_is_settled()
{
    return is_settled;
}

bool link_table_send(struct script *s, const char *sql, const struct sql_value *values)
{
    const struct sql_scope shared = {nullptr, SQL_VALUES({"reading", .sql = READ_SETTINGS}),
                                     &derived_from_json};

    sql_expand(&s->sql, sql, &(struct sql_scope){link_table_sql, values, &shared});
    return script_send(s);
}

static uint64_t retry_time_ns(struct link_table *t)
{
    return os_clock_mono_ns() + backoff_ms(++t->failures, RETRY_MS_MIN, RETRY_MS_MAX) * NS_PER_MS;
}

/* ---- the migration ---- */

static void drop_copy(struct script *s)
{
    (void)removal_run(
        s, &(struct removal){
               {.reason = REMOVAL_COPY}, REMOVE_TABLE, NEXT_PERSON_IDS_TABLE, .what = SLICE("")});
}

void link_table_drop_copy(struct script *s)
{
    if (link_table_send(s, "{{count copies}}", nullptr) && script_column(s, "n") != 0) {
        drop_copy(s);
    }
}

/* A deletion that is recorded later drops the copy before it removes its rows from the table. */
static void refuse_during_deletion(struct script *s)
{
    struct project_deletion pending = {};
    struct err e = {.text = "a project is being deleted"};

    if (!s->failed &&
        (project_deletion_next(s->job->db, 0, &pending, &e) != 0 || pending.project != 0)) {
        script_fail(s, e.text);
    }
}

static void replace_table(struct script *s, const char *old_id)
{
    char comment[sizeof REPLACES_COMMENT + UUID_TEXT_LEN];

    (void)snprintf(comment, sizeof comment, REPLACES_COMMENT "%s", old_id);
    link_table_send(
        s, "{{create the copy}}",
        SQL_VALUES({"definition", .sql = PERSON_IDS_DEFINITION}, {"comment", .sql = comment}));
    refuse_during_deletion(s);
    link_table_send(s, "{{fill the copy}}", nullptr);
    if (link_table_send(s, "{{compare the copy}}", nullptr) && script_column(s, "equal") == 0) {
        script_fail(s, "the copy differs from the table");
    }
    if (link_table_send(s, "{{exchange}}", nullptr)) {
        log_line(LOG_INFO, "persons", PERSON_IDS_TABLE " is now sorted by expiry");
        job_wake(JOB_ENGINE_SPACE);
    }
}

/* Sending all rows again takes the table's size once more, and so does their merge. */
static void check_space(struct script *s, uint64_t bytes)
{
    struct err e = {};

    if (s->target->embedded &&
        disk_reserve_check(s->target->data, 3 * bytes, DISK_FOR_MAINTENANCE, &e) != 0) {
        script_fail(s, e.text);
    }
}

/* Returns the number of daily links. A table without any gains nothing, and stays as it is. */
static int64_t try_migration(struct script *s)
{
    char id[UUID_TEXT_LEN + 1];

    link_table_send(s, "{{old table}}", nullptr);
    int64_t daily = script_column(s, "daily");
    if (daily == 0) {
        return 0;
    }
    if (!script_text(s, "id", id, sizeof id) || script_column(s, "unchanged") == 0) {
        script_fail(s, "the table is replicated, or has your own changes");
        return daily;
    }
    check_space(s, (uint64_t)script_column(s, "bytes"));
    enum detached_parts detached = clickhouse_detached_parts(s, PERSON_IDS_TABLE);
    if (detached != DETACHED_NONE) {
        script_fail(s, detached == DETACHED_SOME
                           ? "the table has detached parts"
                           : "the table may have detached parts; grant clickhouse_user SELECT ON "
                             "system.detached_parts");
    }
    refuse_during_deletion(s);
    replace_table(s, id);
    return daily;
}

static void note_outcome(struct link_table *t, struct script *s, int64_t daily)
{
    uint64_t *next_ns = &t->next_migration_ns[shard_index(s->target)];
    const char *shard = table_of(s)->subject;
    char subject[sizeof PERSON_IDS_TABLE + sizeof " on " + sizeof table_of(s)->subject];

    (void)snprintf(subject, sizeof subject, PERSON_IDS_TABLE "%s%s", shard[0] != '\0' ? " on " : "",
                   shard);
    if (s->failed && *next_ns == 0) {
        log_line(LOG_INFO, "persons", "%s is not sorted by expiry yet: %s", subject,
                 s->result.text);
    }
    if (s->failed && daily >= MANY_DAILY_LINKS) {
        problem_raise(&unsorted, subject, "%s", s->result.text);
    } else {
        problem_clear(&unsorted, subject);
    }
    *next_ns = s->failed ? retry_time_ns(t) : os_clock_mono_ns() + RETRY_MS_MAX * NS_PER_MS;
}

bool link_table_migrate(struct link_table *t, struct job *job, bool has_copy)
{
    struct script *s = job->clickhouse;
    unsigned shard = shard_index(s->target);
    bool is_due = !t->is_sorted[shard] && table_of(s)->enabled &&
                  os_clock_mono_ns() >= t->next_migration_ns[shard];

    if (t->is_sorted[shard] && t->next_migration_ns[shard] != 0) { /* by the operator */
        note_outcome(t, s, 0);
        t->next_migration_ns[shard] = 0;
    }
    if ((!is_due && !has_copy) || hold_of(s->target, USE_DELETE) != HOLD_NONE) {
        return false;
    }
    /* A backup or a recovery holds this lock, and needs one table throughout. */
    int lock = s->target->embedded ? os_lock_dir(s->target->data, "engine/data") : -1;
    if (s->target->embedded && lock < 0) {
        return false;
    }
    s->timeout_ms = SCRIPT_SLOW_MS;
    if (has_copy) {
        drop_copy(s);
    }
    if (is_due) {
        (void)script_require_adopted(s);
        note_outcome(t, s, try_migration(s));
        script_recover(s);
        link_table_drop_copy(s);
    }
    script_recover(s);
    s->timeout_ms = 0;
    if (lock >= 0) {
        (void)os_close(lock);
    }
    return true;
}

/* ---- links that expire too early ---- */

static int save_settled(void *value, struct store *s, struct err *e)
{
    return sql_run(store_db(s), "REPLACE INTO meta(name, value) VALUES('persons_settled', ?1)",
                   SQL_ARGS(SQL_INT(*(const bool *)value)), e);
}

int link_table_unsettle(struct job *job, struct err *e)
{
    is_settled = false;
    return worker_commit(job->worker, save_settled, &(bool){false}, e);
}

struct late_links {
    struct slice rows;
    size_t found, kept;
};

static int keep_slice(void *ctx, struct store *s, struct err *e)
{
    struct late_links *late = ctx;
    struct slice row;
    int r = 0;

    for (int i = 0; r >= 0 && i < LINKS_PER_SLICE && statement_next_row(&late->rows, &row); i++) {
        char name[PROJECT_NAME_MAX + 1] = "";
        struct uuid hash;
        int64_t project = 0;

        if (!statement_uuid(row, "hash", &hash)) {
            return err_set(e, ERR_ENGINE_UNAVAILABLE, "ClickHouse returned an unexpected row");
        }
        (void)json_member_text(row, SLICE("project"), name, sizeof name);
        r = sql_numbers(store_db(s),
                        "SELECT id FROM projects WHERE name = ?1 AND " PROJECT_IS_LIVE("id"),
                        SQL_ARGS(SQL_TEXT(slice_cstr(name))), &project, e);
        if (r == 0 && project != 0) {
            r = person_keep_link(s, project, &hash, LINK_LASTS, e);
            late->found++;
            late->kept += r == 1;
        }
    }
    return r < 0 ? r : late->rows.len != 0 ? STORE_AGAIN : 0;
}

static bool has_expiring_links(struct script *s)
{
    return link_table_send(s, "{{has expiring links}}", nullptr) && script_column(s, "n") != 0;
}

/* Capture and corrections keep a link for a later event. This finds the events of earlier releases,
 * and those that a restored SQLite does not know. */
static int keep_late_links(struct job *job, struct late_links *late, struct err *e)
{
    struct script *s = job->clickhouse;
    int r = 0;

    s->timeout_ms = SCRIPT_SLOW_MS;
    FOR_EACH_SHARD (s, r == 0 && !s->failed) {
        if (has_expiring_links(s) && link_table_send(s, "{{links of later events}}", nullptr) &&
            s->output.len != 0) {
            late->rows = buf_slice(&s->output);
            r = worker_commit(job->worker, keep_slice, late, e);
        }
    }
    s->timeout_ms = 0;
    return r;
}

/* Events and corrections from before this start may not have kept their links, so the search must
 * find them in ClickHouse. */
static int has_earlier_backlog(struct link_table *t, struct sqlite3 *db, int64_t *found,
                               struct err *e)
{
    int r = t->next_event_id != 0
                ? 0
                : db_number(db, "SELECT value FROM meta WHERE name = 'next_event_id'", 0,
                            &t->next_event_id, e);

    return r != 0
               ? r
               : sql_numbers(
                     db,
                     "SELECT EXISTS(SELECT 1 FROM events WHERE id < ?1"
                     " AND id NOT IN (SELECT event_id FROM delivery_quarantine))"
                     " OR EXISTS(SELECT 1 FROM mutation_outbox JOIN mutation_audit USING (revision)"
                     " WHERE kind = 'correction' AND state = 'pending')",
                     SQL_ARGS(SQL_INT(t->next_event_id)), found, e);
}

/* Every row has just been sent again, and ClickHouse may leave it twice for a long time. That
 * makes a statement on all links five times as slow. A failure costs no more than that. */
static void merge_rows(struct script *s)
{
    s->timeout_ms = SCRIPT_SLOW_MS;
    FOR_EACH_SHARD (s, !s->failed && hold_of(s->target, USE_WRITE | USE_SPACE) == HOLD_NONE) {
        if (has_expiring_links(s)) {
            link_table_send(s, "{{merge}}", nullptr);
        }
    }
    s->timeout_ms = 0;
    script_recover(s);
}

int link_table_settle(struct link_table *t, struct job *job, struct err *e)
{
    struct script *s = job->clickhouse;
    struct late_links late = {};
    bool is_sorted = true;
    int64_t was_settled = 0, must_wait = 0;

    for (unsigned i = 0; i < shard_count(s->target); i++) {
        is_sorted = is_sorted && t->is_sorted[i];
    }
    if (is_settled || !is_sorted || os_clock_mono_ns() < t->next_search_ns) {
        return 0;
    }
    int r = db_number(job->db, "SELECT value FROM meta WHERE name = 'persons_settled'", 0,
                      &was_settled, e);
    r = r != 0 || was_settled != 0 ? r : has_earlier_backlog(t, job->db, &must_wait, e);
    if (must_wait != 0) {
        return 0;
    }
    r = r != 0 || was_settled != 0 ? r : keep_late_links(job, &late, e);
    if (r != 0 || late.kept != 0) {
        return r != 0 ? r : JOB_AGAIN;
    }
    if (s->failed || late.found != 0) {
        log_line(LOG_WARN, "persons", "reports read the links of all daily IDs for now: %s",
                 s->failed ? s->result.text
                           : "ClickHouse has links that SQLite lacks; run `tallyman person build`");
        script_recover(s);
        t->next_search_ns = retry_time_ns(t);
        return 0;
    }
    if (was_settled == 0) {
        merge_rows(s);
        r = worker_commit(job->worker, save_settled, &(bool){true}, e);
    }
    is_settled = r == 0;
    return r;
}
