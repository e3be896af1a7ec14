/* Notices changes to events_v2 that the feed does not carry: an operator's mutations, dropped
 * partitions and a TTL. Comparing the tables is expensive, so it waits for one of two cheap signs:
 * a mutation has finished, or there are fewer rows than the inserts account for. */
#include <inttypes.h>

#include "base/problem.h"
#include "events/query_table/query_table_internal.h"
#include "os/os.h"
#include "store/projects/event_retention.h"
#include "store/sql.h"

#define LOOK_NS      UINT64_C(60000000000)
#define COMPARE_REST 50u /* times as long as a comparison took */

static const struct problem_kind outdated = {
    "query_table_outdated", "The query table differs from " EVENTS_TABLE,
    "It is being rebuilt. Until then queries read " EVENTS_TABLE " and are slower.", false};

/* A part's name ends with its first block, last block, level and, if any, latest mutation. A
 * mutation has finished when no part from before it is left. */
static void read_signs(struct script *s, struct baseline *b)
{
    uint64_t mutation = 0, finished = 0;

    if (!script_lock(s, &table_of(s)->inserts)) {
        return;
    }
    script_run(s,
               "WITH splitByChar('_', part_name) AS name, toUInt64OrZero(name[5]) AS mutation "
               "SELECT concat(toString(sum(rows_in_granule)), ' ', toString(max(mutation)), ' ', "
               "toString(min(greatest(mutation, toUInt64OrZero(name[2]))) >= max(mutation))) AS "
               "value FROM mergeTreeIndex('%s', '" EVENTS_TABLE "')" READ_SETTINGS,
               s->target->database != NULL ? s->target->database : EVENTS_DATABASE);
    /* An external server may not offer that function. */
    if (s->failed && !s->unreachable && s->hold == HOLD_NONE) {
        script_recover(s);
        script_run(
            s, "SELECT concat(toString(count()), ' 0 0') AS value FROM " TABLE_NAME READ_SETTINGS);
    }
    if (script_numbers(s, (uint64_t *[]){&b->rows, &mutation, &finished, NULL}) == NULL) {
        script_fail(s, "ClickHouse did not list the parts of " EVENTS_TABLE);
    }
    b->known = true;
    b->mutation = finished && mutation > b->mutation ? mutation : b->mutation;
    b->inserted = table_of(s)->inserted;
    script_unlock(&table_of(s)->inserts);
}

void query_table_take_baseline(struct script *s)
{
    struct baseline now = {0};

    if (!s->failed) {
        read_signs(s, &now);
    }
    table_of(s)->baseline = s->failed ? (struct baseline){0} : now;
}

void query_table_summarize(struct script *s, const char *table, const char *condition)
{
    script_run(s,
               "SELECT concat(toString(count()), ' ', toString(sum(cityHash64(formatRow("
               "'RowBinary', " EVENTS_VIEW_COLUMNS
               "))))) AS value FROM %s FINAL WHERE is_deleted = 0 AND %s" COPY_SETTINGS(0),
               table, condition);
}

static int exclude_project(void *condition, struct sqlite3_stmt *row, struct err *e)
{
    (void)e;
    buf_put_cstr(condition, " AND project != ");
    statement_put_string(condition, db_column(row, 0));
    return 0;
}

static int exclude_deleted_projects(struct sqlite3 *db, struct buf *condition, struct err *e)
{
    return sql_each(db, "SELECT name FROM project_deletions WHERE finished_ms IS NULL", NULL,
                    exclude_project, condition, e);
}

typedef int put_condition_fn(struct sqlite3 *db, struct buf *sql, struct err *e);

/* Appends a condition that leaves out the events that `put` describes. */
static int exclude(put_condition_fn *put, struct sqlite3 *db, struct buf *condition, struct err *e)
{
    buf_put_cstr(condition, " AND NOT (");
    size_t start = condition->len;
    int r = put(db, condition, e);
    buf_put_cstr(condition, condition->len == start ? "false)" : ")");
    return r;
}

/* Appends a condition for the rows that no running deletion covers. */
static void put_kept(struct script *s, struct sqlite3 *db, struct buf *condition)
{
    struct err e = {.text = "out of memory"};

    buf_put_cstr(condition, "true");
    int r = exclude_deleted_projects(db, condition, &e);
    r = r != 0 ? r : exclude(event_retention_put_deleting, db, condition, &e);
    if (r != 0) {
        script_fail(s, e.text);
    }
}

bool query_table_sessions_differ(struct script *s, struct sqlite3 *db)
{
    struct buf scope = {0};

    buf_put_cstr(&scope, "project NOT IN (SELECT project FROM " EVENTS_DATABASE "." SESSIONS_TABLE
                         " WHERE NOT (");
    put_kept(s, db, &scope);
    buf_put_cstr(&scope, "))");
    bool differs = session_table_differs(s, &scope);
    buf_free(&scope);
    return differs;
}

bool query_table_equal(struct script *s, struct sqlite3 *db, uint64_t *in_source, uint64_t *in_copy)
{
    char expected[VALUE_BYTES];
    struct buf condition = {0};

    put_kept(s, db, &condition);
    buf_put_char(&condition, '\0');
    if (condition.failed) {
        script_fail(s, "out of memory");
    }
    query_table_summarize(s, TABLE_NAME, s->failed ? "" : condition.ptr);
    *in_source = script_number(s);
    memcpy(expected, s->value, sizeof expected);
    query_table_summarize(s, BY_TIME, s->failed ? "" : condition.ptr);
    *in_copy = script_number(s);
    buf_free(&condition);
    return !s->failed && strcmp(expected, s->value) == 0;
}

/* Expired events and a project that is being deleted leave one table before the other. */
static bool differ_up_to(struct script *s, struct sqlite3 *db, uint64_t event_id)
{
    char expected[VALUE_BYTES];
    struct buf condition = {0}, expired = {0}, expired_later = {0};
    struct err e = {.text = "out of memory"};

    buf_printf(&condition, "event_id <= %" PRIu64, event_id);
    int r = exclude_deleted_projects(db, &condition, &e);
    r = r != 0 ? r : exclude(event_retention_put_expired, db, &expired, &e);
    buf_put_slice(&condition, buf_slice(&expired));
    buf_put_char(&condition, '\0');
    if (r != 0 || condition.failed || expired.failed) {
        script_fail(s, e.text);
    }
    query_table_summarize(s, TABLE_NAME, s->failed ? "" : condition.ptr);
    memcpy(expected, s->value, sizeof expected);
    query_table_summarize(s, BY_TIME, s->failed ? "" : condition.ptr);
    /* If more have expired meanwhile, their deletion causes another comparison. */
    if (exclude(event_retention_put_expired, db, &expired_later, &e) != 0) {
        script_fail(s, e.text);
    }
    bool stable = slice_eq(buf_slice(&expired), buf_slice(&expired_later));
    buf_free(&condition);
    buf_free(&expired);
    buf_free(&expired_later);
    return !s->failed && stable && strcmp(expected, s->value) != 0;
}

/* Inserts wait only for the second comparison, which rules out that one caused the difference. */
static bool differ(struct script *s, struct sqlite3 *db)
{
    script_run(s, "SELECT toString(max(event_id)) AS value FROM " BY_TIME READ_SETTINGS);
    if (!differ_up_to(s, db, script_number(s)) || !script_lock(s, &table_of(s)->inserts)) {
        return false;
    }
    bool different = differ_up_to(s, db, UINT64_MAX);
    script_unlock(&table_of(s)->inserts);
    return different;
}

static void discard(struct script *s)
{
    problem_raise(&outdated, table_of(s)->subject,
                  "rows of " EVENTS_TABLE " were deleted or changed directly");
    table_of(s)->state = TABLE_BUILDING;
    query_table_clear(s);
}

bool query_table_check_drift(struct script *s, struct sqlite3 *db, uint64_t bytes)
{
    struct query_table *t = table_of(s);
    struct baseline before = t->baseline, now = before;
    uint64_t start_ns = os_clock_mono_ns();

    if (before.known && bytes == t->bytes_seen && start_ns < t->next_look_ns) {
        return true;
    }
    read_signs(s, &now);
    bool mutated = !before.known || now.mutation != before.mutation;
    /* Merges also remove rows, those that were sent twice or corrected. */
    bool shrunk = now.rows < before.rows + (now.inserted - before.inserted);
    if (s->failed || (!mutated && shrunk && start_ns < t->next_compare_ns)) {
        return true;
    }
    if (mutated || shrunk) {
        bool different = differ(s, db);

        t->next_compare_ns = start_ns + (os_clock_mono_ns() - start_ns) * COMPARE_REST;
        if (different) {
            discard(s);
            return false;
        }
    }
    if (!s->failed) {
        t->baseline = now;
        t->bytes_seen = bytes;
        t->next_look_ns = start_ns + LOOK_NS;
    }
    return true;
}

void query_table_report_current(const struct query_table *t)
{
    problem_clear(&outdated, t->subject);
}

static bool shows_orphans(struct script *s, const char *project, const char *user)
{
    script_run(s,
               "WITH shown AS (SELECT uuid, distinct_id FROM " BY_TIME
               " FINAL WHERE project = %s AND "
               "distinct_id IN %s AND is_deleted = 0) SELECT toString(count()) AS value FROM shown "
               "WHERE (uuid, distinct_id) NOT IN (SELECT uuid, distinct_id FROM " TABLE_NAME
               " WHERE project = %s AND distinct_id IN %s)" READ_SETTINGS,
               project, user, project, user);
    return script_number(s) != 0;
}

static int drop_orphans(struct query_table *t, struct slice project,
                        const struct slice *distinct_ids, size_t count, struct err *e)
{
    struct buf name = {0}, user = {0};
    bool found = false;

    if (!t->enabled) {
        return 0;
    }
    struct script s = {.target = t->target, .cancel = &t->stopping};
    statement_put_string(&name, project);
    statement_put_strings(&user, distinct_ids, count);
    buf_put_char(&name, '\0');
    buf_put_char(&user, '\0');
    if (name.failed || user.failed) {
        script_fail(&s, "out of memory");
    } else if (shows_orphans(&s, name.ptr, user.ptr) && script_lock(&s, &t->inserts)) {
        found = shows_orphans(&s, name.ptr, user.ptr);
        script_unlock(&t->inserts);
    }
    script_end(&s);
    buf_free(&name);
    buf_free(&user);
    if (!script_allow(&s, CODE_UNKNOWN_TABLE)) {
        return t->target->shard != 0 ? shards_error(&s.result, e)
                                     : err_set(e, ERR_ENGINE_UNAVAILABLE,
                                               "cannot read the query table; see the status");
    }
    if (found) {
        problem_raise(&outdated, t->subject, "it holds events that " EVENTS_TABLE " lacks");
    }
    return found ? query_table_rebuild_one(t, e) : 0;
}

int query_table_drop_orphans(struct query_table *t, struct slice project,
                             const struct slice *distinct_ids, size_t count, struct err *e)
{
    int r = 0;

    for (; r == 0 && t != NULL; t = t->next) {
        r = drop_orphans(t, project, distinct_ids, count, e);
    }
    return r;
}
