/* lineage: rows can be deleted on purpose, so a missing row proves nothing. The check uses what
 * deletion leaves alone: id counters never fall, and an id is never given to a second project. The
 * queries must work on every released schema, because the older copy is not migrated. */
#include "store/restore/lineage.h"

#include "store/sql.h"
#include "store/verify/verify_internal.h"

#define FROM_PROJECTS " FROM projects p LEFT JOIN project_counters c ON c.project = p.id"

/* A record is stored. Its first row has the counters, and each further one a project's ID, time of
 * creation and number of accepted events. */
#define ROW_VALUES 3
#define ROW_BYTES  (ROW_VALUES * sizeof(int64_t))

static const struct {
    const char *what, *sql;
} counters[ROW_VALUES] = {
    {"projects", "SELECT seq FROM sqlite_sequence WHERE name = 'projects'"},
    {"keys", "SELECT seq FROM sqlite_sequence WHERE name = 'keys'"},
    {"captured events", "SELECT value - 1 FROM meta WHERE name = 'next_event_id'"},
};

static int append_project(void *record, struct sqlite3_stmt *row, struct err *e)
{
    (void)e;
    for (int i = 0; i < ROW_VALUES; i++) {
        int64_t value = sqlite3_column_int64(row, i);
        buf_put(record, &value, sizeof value);
    }
    return 0;
}

int store_read_lineage(const char *path, struct buf *record, struct err *e)
{
    struct sqlite3 *db = NULL;
    int r = verify_open_read_only(path, STORE_FILE, &db, e);
    for (int i = 0; r == 0 && i < ROW_VALUES; i++) {
        int64_t value = 0;
        r = db_number(db, counters[i].sql, 0, &value, e);
        buf_put(record, &value, sizeof value);
    }
    if (r == 0) {
        r = sql_each(db, "SELECT p.id, p.created_ms, c.receipts" FROM_PROJECTS, NULL,
                     append_project, record, e);
    }
    if (r == 0 && record->failed) {
        r = err_set(e, ERR_NO_MEMORY, "out of memory for the list of projects");
    }
    (void)sqlite3_close(db);
    return r == VERIFY_AGAIN ? ERR_IO : r;
}

static int compare_counters(const int64_t before[ROW_VALUES], struct sqlite3 *newer, struct err *e)
{
    int r = 0;
    for (int i = 0; r == 0 && i < ROW_VALUES; i++) {
        int64_t now = 0;
        r = db_number(newer, counters[i].sql, 0, &now, e);
        if (r == 0 && now < before[i]) {
            r = err_set(e, ERR_REFUSED, STORE_FILE " lacks %s", counters[i].what);
        }
    }
    return r;
}

/* A restore can raise next_event_id, so each project's count of accepted events is compared too.
 * A project without a valid key is exempt, because it may be in the middle of its deletion. */
static int compare_projects(struct slice rows, struct sqlite3 *newer, struct err *e)
{
    struct sqlite3_stmt *conflict = NULL;
    int r = db_prepare(newer,
                       "SELECT p.created_ms <> ?2" FROM_PROJECTS
                       " WHERE p.id = ?1 AND (p.created_ms <> ?2 OR (c.receipts < ?3 AND"
                       " EXISTS(SELECT 1 FROM keys WHERE project = ?1 AND revoked_ms IS NULL)))",
                       &conflict, e);
    for (size_t at = 0; r == 0 && at < rows.len; at += ROW_BYTES) {
        int64_t project[ROW_VALUES];
        memcpy(project, rows.ptr + at, ROW_BYTES);
        for (int i = 0; i < ROW_VALUES; i++) {
            db_bind_int(conflict, i + 1, project[i]);
        }
        r = db_step(conflict, "read the projects", e);
    }
    if (r == 1) {
        bool other = sqlite3_column_int(conflict, 0) != 0;
        r = err_set(e, other ? ERR_CONFLICT : ERR_REFUSED, STORE_FILE " %s",
                    other ? "has different projects" : "lacks captured events");
    }
    (void)sqlite3_finalize(conflict);
    return r;
}

int store_check_lineage(struct slice record, const char *path, bool *used, struct err *e)
{
    struct sqlite3 *db = NULL;
    int64_t before[ROW_VALUES];
    if (record.len == 0 || record.len % ROW_BYTES != 0) {
        return err_set(e, ERR_CORRUPT, "the record of the last " STORE_FILE " is damaged");
    }
    memcpy(before, record.ptr, ROW_BYTES);
    *used = before[0] > 0;
    int r = verify_open_read_only(path, STORE_FILE, &db, e);
    r = r != 0 ? r : compare_counters(before, db, e);
    r = r != 0 ? r : compare_projects(slice_from(record, ROW_BYTES), db, e);
    (void)sqlite3_close(db);
    return r == VERIFY_AGAIN ? ERR_IO : r;
}
