/* The request and the table are checked immediately before the statement, because either can have
 * changed since the caller chose the rows. */
#include "events/table/removal.h"

#include <stdio.h>

#include "base/ensure.h"
#include "base/log.h"
#include "events/table/query_table_internal.h"
#include "store/queue/imports.h"
#include "store/sql.h"

#define WHY_BYTES 200

/* A query yields the request in words if it is on record. */
static const struct {
    const char *query, *text;
} reasons[] = {
    [REMOVAL_DELETION] =
        {.query = "SELECT 'the deletions of project ' || name || ' from revision ' || ?1"
                  " FROM mutation_audit JOIN projects ON id = project"
                  " WHERE revision = ?1 AND kind = 'deletion'"},
    [REMOVAL_ERASURE] = {.query = "SELECT 'erasure ' || ?1 || ' of project ' || name"
                                  " FROM user_erasures x JOIN projects p ON p.id = project"
                                  " WHERE x.id = ?1 AND physical"},
    [REMOVAL_PROJECT] = {.query = "SELECT 'the deletion of project ' || name FROM project_deletions"
                                  " WHERE project = ?1 AND purged_below >= 0"},
    [REMOVAL_IMPORT] = {.query = "SELECT 'the undo of import ' || ?1 || ' of project ' || p.name"
                                 " FROM imports i JOIN projects p ON p.id = project"
                                 " WHERE i.id = ?1 AND " IMPORT_DELETES_ITS_ROWS},
    [REMOVAL_RETENTION] = {.query = "SELECT 'the retention of ' || group_concat(name, ', ')"
                                    " FROM event_retention JOIN projects ON id = project"
                                    " WHERE deleting_ms > 0 AND ?1 IN (0, project)"},
    [REMOVAL_COPY] = {.text = "another copy exists"},
    [REMOVAL_DAMAGE] = {.text = "they are damaged, and their rows were saved or given up"},
};

static int copy_text(void *out, struct sqlite3_stmt *row, struct err *e)
{
    struct slice text = db_column(row, 0);

    (void)e;
    (void)snprintf(out, WHY_BYTES, "%.*s", (int)text.len, text.len != 0 ? text.ptr : "");
    return 1;
}

static void check_request(struct script *s, struct removal_request request, char why[WHY_BYTES])
{
    struct err e = {.text = "the request to remove events is no longer on record"};
    const char *query = reasons[request.reason].query;

    if (query == NULL) {
        (void)snprintf(why, WHY_BYTES, "%s", reasons[request.reason].text);
    } else if (sql_each(s->job->db, query, SQL_ARGS(SQL_INT(request.id)), copy_text, why, &e) !=
                   0 ||
               why[0] == '\0') {
        script_fail(s, e.text);
    }
}

bool removal_run(struct script *s, const struct removal *removal)
{
    const char *table = removal->table, *what = removal->what.ptr;
    int length = (int)removal->what.len;
    char why[WHY_BYTES] = "", amount[120] = "the whole table";

    ensure(!spans_shards(s->target) && s->sql.len == 0);
    check_request(s, removal->request, why);
    s->table_verified = false;
    if (!script_require_adopted(s)) {
        return false;
    }
    switch (removal->unit) {
    case REMOVE_BY_TOMBSTONES:
        (void)snprintf(amount, sizeof amount, "%lld events", (long long)removal->rows);
        buf_printf(&s->sql, "INSERT INTO " EVENTS_DATABASE ".%s FORMAT JSONEachRow", table);
        (void)script_insert(s, removal->what, (size_t)removal->rows, true);
        break;
    case REMOVE_ROWS:
        (void)snprintf(amount, sizeof amount, "%lld rows", (long long)removal->rows);
        if (strcmp(table, EVENTS_TABLE) == 0) {
            table_of(s)->own_mutation = true;
        }
        script_run(s,
                   "ALTER TABLE " EVENTS_DATABASE ".%s DELETE WHERE %.*s"
                   " AND notEmpty('" OWN_MUTATION_TEXT "') SETTINGS mutations_sync = %d",
                   table, length, what, removal->mutations_sync);
        break;
    case REMOVE_PARTS:
        if (removal->rows != 0) {
            (void)snprintf(amount, sizeof amount, "%lld rows", (long long)removal->rows);
        } else {
            (void)snprintf(amount, sizeof amount, "parts (%.*s)", length, what);
        }
        script_run(
            s, "ALTER TABLE " EVENTS_DATABASE ".%s %.*s SETTINGS max_partition_size_to_drop = 0",
            table, length, what);
        break;
    case REMOVE_EMPTY_PARTS:
        (void)snprintf(amount, sizeof amount, "empty parts");
        script_run(s, "ALTER TABLE " EVENTS_DATABASE ".%s MODIFY SETTING remove_empty_parts = 1",
                   table);
        break;
    case REMOVE_TABLE:
        script_run(s,
                   "DROP TABLE IF EXISTS " EVENTS_DATABASE ".%s%.*s SYNC"
                   " SETTINGS max_table_size_to_drop = 0",
                   table, length, what);
        break;
    }
    /* Without a response, ClickHouse may still have run the statement. */
    if ((!s->failed || s->unreachable) && (removal->unit != REMOVE_ROWS || removal->rows != 0)) {
        log_line(LOG_INFO, "removal", "%s%s%s: deleting %s; reason: %s", table,
                 s->target->shard != 0 ? " on " : "", table_of(s)->subject, amount, why);
    }
    return !s->failed;
}
