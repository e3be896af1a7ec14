/* Notices changes to events_v2 that the session table would miss: an operator's mutations, dropped
 * partitions and a TTL. A comparison waits for one of two cheap signs: a mutation has finished, or
 * there are fewer rows than the inserts account for. */
#include "base/log.h"
#include "events/table/query_table_internal.h"
#include "events/table/removal.h"
#include "events/table/sessions/session_table.h"
#include "os/os.h"
#include "store/projects/event_retention.h"
#include "store/queue/imports.h"
#include "store/sql.h"

#define LOOK_NS    (60 * NS_PER_S)
#define COUNT_REST 50u /* times as long as a comparison that found no difference took */

static int exclude_project(void *condition, struct sqlite3_stmt *row, struct err *e)
{
    (void)e;
    buf_put_cstr(condition, " AND project != ");
    statement_put_string(condition, db_column(row, 0));
    return 0;
}

bool session_check_put_kept(struct script *s, struct sqlite3 *db, struct buf *condition)
{
    struct err e = {0};

    buf_put_cstr(condition, "NOT (");
    size_t start = condition->len;
    int r = event_retention_put_deleting(db, condition, &e);
    bool expiring = condition->len > start;
    buf_put_cstr(condition, expiring ? "" : "false");
    start = condition->len;
    r = r != 0 ? r : imports_put_hours(db, 0, condition, &e);
    expiring |= condition->len > start;
    buf_put_char(condition, ')');
    start = condition->len;
    if (r != 0 || sql_each(db, "SELECT name FROM project_deletions WHERE finished_ms IS NULL", NULL,
                           exclude_project, condition, &e) != 0) {
        script_fail(s, e.text);
    }
    return expiring || condition->len > start;
}

static bool is_deleting(struct script *s, struct sqlite3 *db)
{
    struct buf kept = {0};
    bool any = session_check_put_kept(s, db, &kept);

    buf_free(&kept);
    return any;
}

/* Compares the projects whose names stand in this relation to `project`. */
static bool differs_once(struct script *s, struct sqlite3 *db, enum session_measure measure,
                         const char *relation, char project[PROJECT_NAME_MAX + 1])
{
    struct buf scope = {0};

    buf_printf(&scope, "project %s ", relation);
    statement_put_string(&scope, slice_cstr(project));
    buf_put_cstr(&scope, " AND project NOT IN (SELECT project FROM " EVENTS_DATABASE
                         "." SESSIONS_TABLE " WHERE NOT (");
    session_check_put_kept(s, db, &scope);
    buf_put_cstr(&scope, "))");
    bool differs = session_table_differs(s, &scope, measure, project);
    buf_free(&scope);
    return differs;
}

/* The second comparison rules out an insert or a deletion that began during the first. */
bool session_check_differs(struct script *s, struct sqlite3 *db, enum session_measure measure,
                           char project[PROJECT_NAME_MAX + 1])
{
    bool differs = false;

    while (!differs && differs_once(s, db, measure, ">", project) &&
           script_hold_inserts(s, TABLE_NAME ", " EVENTS_DATABASE "." SESSIONS_TABLE)) {
        differs = differs_once(s, db, measure, "=", project);
        script_release_inserts(s);
    }
    return differs;
}

/* A deletion by hand usually changes one project, and the others keep their sessions. A change to
 * two, such as a dropped partition, has probably reached all, whose reports must not wait for their
 * turn. */
static bool clear_changed(struct script *s, struct sqlite3 *db, enum session_measure measure)
{
    char project[PROJECT_NAME_MAX + 1] = "";
    struct buf scope = {0};

    if (!session_check_differs(s, db, measure, project)) {
        return false;
    }
    log_line(LOG_INFO, "query-table", "events were changed directly; rebuilding sessions");
    buf_put_cstr(&scope, "project = ");
    statement_put_string(&scope, slice_cstr(project));
    session_table_clear_projects(s, &scope);
    buf_free(&scope);
    if (session_check_differs(s, db, measure, project)) {
        session_table_clear(s);
    }
    return true;
}

/* The comparison and the rebuild can read any replica. Each runs mutations in order, so one that
 * deletes nothing waits for the operator's. ClickHouse does not wait for inactive replicas. */
static void await_replicas(struct script *s)
{
    if (table_of(s)->replicated && script_is_adopted(s)) {
        (void)removal_run(s, &(struct removal){{.reason = REMOVAL_COPY},
                                               REMOVE_ROWS,
                                               EVENTS_TABLE,
                                               SLICE("0"),
                                               .mutations_sync = 2});
        (void)script_allow(s, CODE_UNFINISHED);
    }
}

void session_check_changes(struct script *s, struct sqlite3 *db, uint64_t bytes)
{
    struct query_table *t = table_of(s);
    struct session_work *w = &t->sessions;
    uint64_t start_ns = os_clock_mono_ns();
    bool again = w->exists && w->check_again && !is_deleting(s, db);

    if (!again && t->signs.known && !t->signs.mutating && bytes == w->bytes_seen &&
        start_ns < w->next_look_ns) {
        return;
    }
    if (!t->signs.known && w->exists && query_table_send(s, "{{checked mutation}}", NULL)) {
        t->signs.mutation = (uint64_t)script_column(s, "mutation");
        w->needs_checksum |=
            query_table_send(s, "{{revision from a later time}}", NULL) && s->output.len != 0;
    }
    struct signs before = t->signs, now = before;
    bool foreign = query_table_read_signs(s, &now);
    bool mutated = now.mutation != before.mutation;
    /* Merges also remove rows, those that were sent twice or corrected. */
    bool shrunk = now.rows < before.rows + (now.inserted - before.inserted);
    if (!again && before.known && !mutated && shrunk && start_ns < w->next_count_ns) {
        return;
    }
    if (w->exists && foreign) {
        w->needs_checksum = true;
        await_replicas(s);
    }
    if (w->exists && (again || !before.known || mutated || shrunk)) {
        w->check_again = is_deleting(s, db);
        if (clear_changed(s, db, w->needs_checksum ? SESSION_CHECKSUM : SESSION_COUNT)) {
            w->next_count_ns = 0;
        } else {
            w->next_count_ns = start_ns + (os_clock_mono_ns() - start_ns) * COUNT_REST;
        }
        w->check_again |= is_deleting(s, db) || s->failed;
        w->needs_checksum &= w->check_again;
    }
    if (w->exists && (mutated || again) && !w->needs_checksum &&
        hold_of(s->target, USE_SPACE) == HOLD_NONE) {
        (void)query_table_send(s, "{{save checked mutation}}",
                               SQL_VALUES({"mutation", .sql = NUMBER_TEXT(now.mutation)}));
    }
    if (!s->failed) {
        t->signs = now;
        w->bytes_seen = bytes;
        w->next_look_ns = start_ns + LOOK_NS;
    }
}
