/* Rows are removed in slices, so other projects keep their latency. Each slice leaves the counters
 * correct, so `verify` passes at any point of a deletion. */
#include "store/projects/project_deletion.h"

#include <stdio.h>

#include "os/os.h"
#include "store/internal.h"
#include "store/queue/rejected.h"
#include "store/replication/node_state.h"
#include "store/restore/review.h"
#include "store/sql.h"

#define SLICE_ROWS  "500"
#define SLICE_LIMIT " LIMIT " SLICE_ROWS

/* Every table with a `project` column, in the order of removal. Add new tables here, with one
 * column whose value few of a project's rows share. A large table needs an index that starts with
 * `project`. */
static const struct {
    const char *name;
    const char *key; /* NULL: a function below removes its rows */
} project_tables[] = {
    {"mutation_audit", "revision"},
    {"user_erasure_ids", "id"},
    {"user_erasures", "id"},
    {"erased_id_links", "hash"},
    {"erasure_filler", "id"},
    {"events_held", "id"},
    {"imports", "id"}, /* a trigger removes its ranges */
    {"person_origins", "origin"},
    {"person_ids", "id"}, /* triggers remove its index entries */
    {"persons", "id"},
    {"person_backlog", "event_id"},
    {"person_builds", "project"},
    {"person_rebuilds", "project"},
    {"person_refusals", "id"},
    {"held_totals", "project"},
    {"cookieless_projects", "project"},
    {"enriched_projects", "project"},
    {"project_time_zones", "project"},
    {"report_exclusions", "project"},
    {"page_groups", "project"},
    {"project_limits", "project"},
    {"event_retention", "project"},
    {"chosen_columns", "property"},
    {"saved_queries", "name"},
    {"console_sessions", "id"},
    {"deleted_exports", "id"},
    {"delivered_days", "day"},
    {"delivery_state", "project"},
    {"delivery_cursor", "one"},

    {"artifact_projects", NULL},
    {"keys", NULL},
    {"pipelines", NULL},
    {"events", NULL},
    {"delivery_ready", NULL},
    {"delivery_quarantine", NULL},
    {"mutation_outbox", NULL},
    {"rejected", NULL},
    {"identity_dirty", NULL},
    {"receipts_recent", NULL},
    {"receipts", NULL},
    {"receipts_pruned", NULL},
    {"project_counters", NULL},
};
#define TABLE_COUNT (sizeof project_tables / sizeof *project_tables)

bool project_deletion_covers(const char *table)
{
    for (size_t i = 0; i < TABLE_COUNT; i++) {
        if (strcmp(project_tables[i].name, table) == 0) {
            return true;
        }
    }
    return false;
}

/* ---- the record ---- */

// clang-format off
#define SELECT_DELETION                                                                    \
    "SELECT project, name, step, error, finished_ms IS NOT NULL,"                          \
    " project IN (SELECT project FROM artifact_projects),"                                 \
    " project IN (SELECT project FROM delivery_state)," PROJECT_IS_RESTORED("project") "," \
    REVIEW_HAS(REVIEW_DELETE, "project") "," REVIEW_HAS(REVIEW_ABANDON, "project") ","     \
    " files_after," REVIEW_HAS(DELETION_DISCARD, "project")                                \
    " FROM project_deletions"
// clang-format on

static void copy_column(char *out, size_t size, struct sqlite3_stmt *row, int column)
{
    struct slice text = db_column(row, column);

    (void)snprintf(out, size, "%.*s", (int)text.len, text.len > 0 ? text.ptr : "");
}

static int read_deletion(void *ctx, struct sqlite3_stmt *row, struct err *e)
{
    struct project_deletion *d = ctx;

    (void)e;
    d->project = sqlite3_column_int64(row, 0);
    copy_column(d->name, sizeof d->name, row, 1);
    copy_column(d->step, sizeof d->step, row, 2);
    copy_column(d->error, sizeof d->error, row, 3);
    d->finished = sqlite3_column_int(row, 4) != 0;
    d->has_files = sqlite3_column_int(row, 5) != 0;
    d->has_delivered = sqlite3_column_int(row, 6) != 0;
    d->restored = sqlite3_column_int(row, 7) != 0;
    d->reviewed = sqlite3_column_int(row, 8) != 0;
    d->abandons_events = sqlite3_column_int(row, 9) != 0;
    d->files_after = sqlite3_column_int64(row, 10);
    d->discards_files = sqlite3_column_int(row, 11) != 0;
    return 1;
}

int project_deletion_find(struct sqlite3 *db, struct slice name, struct project_deletion *out,
                          struct err *e)
{
    *out = (struct project_deletion){0};
    return sql_each(db, SELECT_DELETION " WHERE name = ?1", SQL_ARGS(SQL_TEXT(name)), read_deletion,
                    out, e);
}

int project_deletion_next(struct sqlite3 *db, int64_t after, struct project_deletion *out,
                          struct err *e)
{
    *out = (struct project_deletion){0};
    return sql_each(db,
                    SELECT_DELETION " WHERE project > ?1 AND finished_ms IS NULL ORDER BY project",
                    SQL_ARGS(SQL_INT(after)), read_deletion, out, e);
}

static int run_for(struct store *s, int64_t project, const char *sql, struct err *e)
{
    return sql_run(s->db, sql, SQL_ARGS(SQL_INT(project)), e);
}

int project_deletion_begin(struct store *s, int64_t project, struct err *e)
{
    int r =
        sql_run(s->db,
                "REPLACE INTO project_deletions(project, name, step, error, requested_ms,"
                " files_after) SELECT id, name, '" DELETION_FIRST_STEP "', '', ?2, 0 FROM projects"
                " WHERE id = ?1 AND " PROJECT_IS_LIVE("id"),
                SQL_ARGS(SQL_INT(project), SQL_INT((int64_t)os_clock_real_ms())), e);

    if (r != 0 || sqlite3_changes(s->db) == 0) {
        return r;
    }
    r = review_carry_exports(s->db, project, 0, e);
    r = r != 0 ? r : run_for(s, project, "DELETE FROM pipelines WHERE project = ?1", e);
    return r != 0 ? r : run_for(s, project, "DELETE FROM keys WHERE project = ?1", e);
}

int project_deletion_save(struct store *s, struct project_deletion *d, struct err *e)
{
    return sql_run(
        s->db,
        "UPDATE project_deletions SET step = ?2, error = ?3, files_after = ?4 WHERE project = ?1",
        SQL_ARGS(SQL_INT(d->project), SQL_TEXT(slice_cstr(d->step)), SQL_TEXT(slice_cstr(d->error)),
                 SQL_INT(d->files_after)),
        e);
}

/* ---- removal ---- */

static int again_if_changed(struct store *s, int r)
{
    return r == 0 && sqlite3_changes(s->db) > 0 ? STORE_AGAIN : r;
}

static int remove_event(void *store, struct sqlite3_stmt *row, struct err *e)
{
    return queue_remove(store, sqlite3_column_int64(row, 0), e);
}

int project_deletion_clear_queue(struct store *s, struct project_deletion *d, struct err *e)
{
    int r = run_for(s, d->project,
                    "UPDATE mutation_audit SET state = 'cancelled'"
                    " WHERE revision IN (SELECT revision FROM mutation_outbox WHERE project = ?1)",
                    e);

    r = r != 0 ? r : run_for(s, d->project, "DELETE FROM mutation_outbox WHERE project = ?1", e);
    int64_t changes = sqlite3_total_changes64(s->db);
    if (r == 0) {
        r = sql_each(s->db,
                     "SELECT id FROM delivery_ready WHERE project = ?1 UNION ALL"
                     " SELECT event_id FROM delivery_quarantine WHERE project = ?1" SLICE_LIMIT,
                     SQL_ARGS(SQL_INT(d->project)), remove_event, s, e);
    }
    return r == 0 && sqlite3_total_changes64(s->db) != changes ? STORE_AGAIN : r;
}

/* The key is one column: for `(project, key) IN (...)`, SQLite 3.40 searches by the project alone,
 * and each slice would scan all its rows. */
static int clear_table(struct store *s, int64_t project, const char *table, const char *key,
                       struct err *e)
{
    char sql[512];

    (void)snprintf(sql, sizeof sql,
                   "DELETE FROM %s WHERE project = ?1"
                   " AND %s IN (SELECT %s FROM %s WHERE project = ?1" SLICE_LIMIT ")",
                   table, key, key, table);
    return again_if_changed(s, run_for(s, project, sql, e));
}

static int clear_receipts(struct store *s, struct project_deletion *d, struct err *e)
{
    struct account_project *account;
    int r = account_project(s, d->project, &account, e);

    r = r != 0 ? r : receipts_flush(s, &d->receipts_below);
    if (r != 0) {
        return r;
    }
    r = clear_table(s, d->project, "receipts", "uuid", e);
    if (r == STORE_AGAIN) {
        account->d_receipts -= sqlite3_changes(s->db);
        s->account.job.receipts -= sqlite3_changes(s->db);
    }
    return r;
}

/* identity_dirty has no index on the project, so the slices walk through all projects' marks once.
 * A hidden project gets no new ones. */
static int clear_person_marks(struct store *s, struct project_deletion *d, struct err *e)
{
    int64_t after = d->marks_cleared_through, through = INT64_MAX;
    int r = sql_numbers(s->db,
                        "SELECT version FROM identity_dirty WHERE version > ?1"
                        " ORDER BY version LIMIT 1 OFFSET " SLICE_ROWS,
                        SQL_ARGS(SQL_INT(after)), &through, e);

    if (r == 0) {
        r = sql_run(
            s->db,
            "DELETE FROM identity_dirty WHERE version > ?1 AND version <= ?2 AND project = ?3",
            SQL_ARGS(SQL_INT(after), SQL_INT(through), SQL_INT(d->project)), e);
    }
    if (r != 0) {
        return r;
    }
    d->marks_cleared_through = through;
    return through == INT64_MAX ? 0 : STORE_AGAIN;
}

int project_deletion_finish(struct store *s, struct project_deletion *d, struct err *e)
{
    int64_t project = d->project, rejected = 0;
    int r = sql_numbers(s->db, "DELETE FROM project_counters WHERE project = ?1 RETURNING rejected",
                        SQL_ARGS(SQL_INT(project)), &rejected, e);

    s->account.job.rejected -= rejected;
    s->person_version = 0; /* the next one must be later than finished_ms */
    r = r != 0 ? r : run_for(s, project, "DELETE FROM receipts_pruned WHERE project = ?1", e);
    r = r != 0 ? r : run_for(s, project, "DELETE FROM artifact_projects WHERE project = ?1", e);
    r = r != 0 ? r : review_end(s->db, project, e);
    r = r != 0 ? r : node_state_note_erasure(s->db, e);
    r = r != 0 ? r : run_for(s, project, "DELETE FROM projects WHERE id = ?1", e);
    if (r != 0) {
        return r;
    }
    return sql_run(
        s->db,
        "UPDATE project_deletions SET finished_ms = ?2, purged_below = ?3, files_after = -1"
        " WHERE project = ?1",
        SQL_ARGS(SQL_INT(project), SQL_INT((int64_t)os_clock_real_ms()),
                 SQL_INT(d->abandons_events ? -1 : s->next_id)),
        e);
}

int project_deletion_clear_tables(struct store *s, struct project_deletion *d, struct err *e)
{
    int64_t removed = 0;
    int r = clear_receipts(s, d, e);

    if (r == 0) {
        r = rejected_clear(s, d->project, INT64_MAX, &removed, e);
    }
    if (r == 0) {
        r = clear_person_marks(s, d, e);
    }
    for (size_t i = 0; r == 0 && i < TABLE_COUNT; i++) {
        if (project_tables[i].key != NULL) {
            r = clear_table(s, d->project, project_tables[i].name, project_tables[i].key, e);
        }
    }
    return r != 0 ? r : run_for(s, d->project, "UPDATE projects SET title = name WHERE id = ?1", e);
}
