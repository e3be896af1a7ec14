/* Rows of `meta`:
 *
 *   restored_project     the highest project id in the backup
 *   review_DECISION_ID   the id of the project that the decision belongs to
 *   recovered_PROJECT    the id of the project
 *   unverified_PIPELINE  the id of the project
 *   witness_PROJECT      an event id */
#include "store/restore/review.h"

#define FIRST_VERSION_WITH_RECENT_RECEIPTS 2

int review_begin(struct sqlite3 *db, int64_t schema_version, struct err *e)
{
    int r = db_exec(db,
                    "DELETE FROM meta WHERE name GLOB 'review_*' OR name GLOB 'witness_*';"
                    "REPLACE INTO meta SELECT 'restored_project', ifnull(max(id), 0) FROM projects",
                    e);

    if (r != 0 || schema_version < FIRST_VERSION_WITH_RECENT_RECEIPTS) {
        return r;
    }
    /* Two statements, because a union would have to sort all receipts. */
#define WITNESSES(table)                                                       \
    "INSERT INTO meta SELECT 'witness_' || project, max(event_id) FROM " table \
    " WHERE event_id NOT IN (SELECT id FROM events) GROUP BY project"          \
    " ON CONFLICT DO UPDATE SET value = max(value, excluded.value);"
    return db_exec(db, WITNESSES("receipts") WITNESSES("receipts_recent"), e);
}

int review_witness(struct sqlite3 *db, int64_t project, int64_t *event_id, struct err *e)
{
    *event_id = 0;
    return sql_numbers(db, "SELECT value FROM meta WHERE name = 'witness_' || ?1",
                       SQL_ARGS(SQL_INT(project)), event_id, e);
}

int review_decide(struct sqlite3 *db, int64_t project, const char *decision, struct err *e)
{
    return sql_run(db,
                   "REPLACE INTO meta SELECT 'review_' || ?2 || '_' || project, project"
                   " FROM project_deletions WHERE project = ?1 AND finished_ms IS NULL",
                   SQL_ARGS(SQL_INT(project), SQL_CSTR(decision)), e);
}

/* The trigger export_removed forgets an export that has no recorded success. A restored one may
 * have written objects after the backup. */
#define UNVERIFIED_EXPORTS                                           \
    " FROM pipelines l JOIN pipeline_secrets s ON s.pipeline = l.id" \
    " WHERE (project = ?1 OR id = ?2) AND kind = 's3' AND " PIPELINE_IS_UNVERIFIED

/* Any other can have left its test object, if a crash or the deletion interrupted that test. */
#define UNUSED_EXPORTS                                                       \
    " FROM pipelines l JOIN pipeline_secrets s ON s.pipeline = l.id"         \
    " WHERE project = ?1 AND ?2 = 0 AND kind = 's3' AND last_success_ms = 0" \
    " AND id NOT IN (SELECT pipeline FROM export_runs) AND NOT " PIPELINE_IS_RESTORED

int review_carry_exports(struct sqlite3 *db, int64_t project, int64_t pipeline, struct err *e)
{
    static const char *const statements[] = {
        "INSERT INTO deleted_exports SELECT id, project, name, settings, sealed" UNVERIFIED_EXPORTS,
        "REPLACE INTO meta SELECT 'unverified_' || id, project" UNVERIFIED_EXPORTS,
        "INSERT INTO deleted_exports SELECT id, project, name, settings, sealed" UNUSED_EXPORTS,
        "REPLACE INTO meta SELECT 'unverified_unused_' || id, project" UNUSED_EXPORTS,
        "REPLACE INTO meta SELECT 'review_" REVIEW_EXPORT "_' || l.id, l.project"
        " FROM pipelines l WHERE (l.project = ?1 OR l.id = ?2) AND kind = 's3'"
        " AND paused <> '" PAUSED_RESTORED "' AND " PROJECT_IS_RESTORED("l.project")};
    int r = 0;

    for (size_t i = 0; r == 0 && i < sizeof statements / sizeof *statements; i++) {
        r = sql_run(db, statements[i], SQL_ARGS(SQL_INT(project), SQL_INT(pipeline)), e);
    }
    return r;
}

int review_note_recovered(struct sqlite3 *db, int64_t project, struct err *e)
{
    return sql_run(db, "REPLACE INTO meta VALUES('recovered_' || ?1, ?1), ('partial', 1)",
                   SQL_ARGS(SQL_INT(project)), e);
}

int review_drop_witness(struct sqlite3 *db, int64_t project, struct err *e)
{
    return sql_run(db, "DELETE FROM meta WHERE name GLOB 'witness_' || iif(?1, ?1, '*')",
                   SQL_ARGS(SQL_INT(project)), e);
}

int review_end(struct sqlite3 *db, int64_t project, struct err *e)
{
    int r = sql_run(db,
                    "DELETE FROM meta WHERE (name GLOB 'recovered_*' OR name GLOB 'review_*'"
                    " OR name GLOB 'unverified_*') AND value = ?1",
                    SQL_ARGS(SQL_INT(project)), e);

    return r != 0 ? r : review_drop_witness(db, project, e);
}
