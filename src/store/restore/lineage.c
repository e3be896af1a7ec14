/* lineage: rows can be deleted on purpose, so a missing row proves nothing. The check uses what
 * deletion leaves alone: id counters never fall, and an id is never given to a second project. The
 * queries must work on every released schema, because the older copy is not migrated. */
#include "store/restore/lineage.h"

#include "store/db.h"
#include "store/verify/verify_internal.h"

#define FROM_PROJECTS    " FROM projects p LEFT JOIN project_counters c ON c.project = p.id"
#define PROJECTS_CREATED "SELECT seq FROM sqlite_sequence WHERE name = 'projects'"

static int compare_counters(struct sqlite3 *older, struct sqlite3 *newer, struct err *e)
{
    static const struct {
        const char *what, *sql;
    } counters[] = {
        {"projects", PROJECTS_CREATED},
        {"keys", "SELECT seq FROM sqlite_sequence WHERE name = 'keys'"},
        {"captured events", "SELECT value - 1 FROM meta WHERE name = 'next_event_id'"},
    };
    int r = 0;
    for (size_t i = 0; r == 0 && i < sizeof counters / sizeof *counters; i++) {
        int64_t before = 0;
        int64_t now = 0;
        r = db_number(older, counters[i].sql, 0, &before, e);
        if (r == 0) {
            r = db_number(newer, counters[i].sql, 0, &now, e);
        }
        if (r == 0 && now < before) {
            r = err_set(e, ERR_REFUSED, STORE_FILE " lacks %s", counters[i].what);
        }
    }
    return r;
}

/* A restore can raise next_event_id, so each project's count of accepted events is compared too.
 * A project without a valid key is exempt, because it may be in the middle of its deletion. */
static int compare_projects(struct sqlite3 *older, struct sqlite3 *newer, struct err *e)
{
    struct sqlite3_stmt *list = NULL;
    struct sqlite3_stmt *conflict = NULL;
    int r = db_prepare(older, "SELECT p.id, p.created_ms, c.receipts" FROM_PROJECTS, &list, e);
    if (r == 0) {
        r = db_prepare(newer,
                       "SELECT p.created_ms <> ?2" FROM_PROJECTS
                       " WHERE p.id = ?1 AND (p.created_ms <> ?2 OR (c.receipts < ?3 AND"
                       " EXISTS(SELECT 1 FROM keys WHERE project = ?1 AND revoked_ms IS NULL)))",
                       &conflict, e);
    }
    while (r == 0) {
        r = db_step(list, "read the projects", e);
        if (r != 1) {
            break;
        }
        for (int i = 0; i < 3; i++) {
            db_bind_int(conflict, i + 1, sqlite3_column_int64(list, i));
        }
        r = db_step(conflict, "read the projects", e);
    }
    if (r == 1) {
        bool other = sqlite3_column_int(conflict, 0) != 0;
        r = err_set(e, ERR_REFUSED, STORE_FILE " %s",
                    other ? "has different projects" : "lacks captured events");
    }
    (void)sqlite3_finalize(list);
    (void)sqlite3_finalize(conflict);
    return r;
}

int store_check_lineage(const char *older, const char *newer, bool *used, struct err *e)
{
    struct sqlite3 *old_db = NULL;
    struct sqlite3 *new_db = NULL;
    int64_t projects = 0;
    int r = verify_open_read_only(older, STORE_FILE, &old_db, e);
    if (r == 0) {
        r = verify_open_read_only(newer, STORE_FILE, &new_db, e);
    }
    if (r == 0) {
        r = db_number(old_db, PROJECTS_CREATED, 0, &projects, e);
    }
    if (r == 0) {
        *used = projects > 0;
        r = compare_counters(old_db, new_db, e);
    }
    if (r == 0) {
        r = compare_projects(old_db, new_db, e);
    }
    (void)sqlite3_close(old_db);
    (void)sqlite3_close(new_db);
    return r == VERIFY_AGAIN ? ERR_IO : r;
}
