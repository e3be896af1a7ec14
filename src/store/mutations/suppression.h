/* suppression: what must not come back from a backup or an import.
 *
 * A row names an erased distinct id by its hash, or a corrected or deleted event by its UUID.
 * Events enter only when mutation_audit loses them, to a project's deletion or a restore. The rows
 * outlive their project, as its backups do, so they give its name and creation time, not its id. */
#ifndef STORE_SUPPRESSION_H
#define STORE_SUPPRESSION_H

#include "store/sql.h"

/* The column `kind`. */
#define SUPPRESSED_CORRECTION "0"
#define SUPPRESSED_DELETION   "1"
#define SUPPRESSED_ID         "2"
#define SUPPRESSED_PHYSICALLY "3"

#define SUPPRESSION_UPSERT                                        \
    " ON CONFLICT DO UPDATE SET kind = max(kind, excluded.kind)," \
    " revision = max(revision, excluded.revision), until_ms = max(until_ms, excluded.until_ms)"

/* A row covers the events received up to until_ms, and of one event the revisions below its own. A
 * mutation that is cancelled without an error was pending when its project was deleted. Earlier
 * erasures left hashes only for the ids of persons. An id's `revision` is the next event ID at its
 * erasure, or 0 if that is unknown. */
#define SCHEMA_SUPPRESSIONS                                                                        \
    "CREATE TABLE suppressions(project_name TEXT NOT NULL, hash BLOB NOT NULL,"                    \
    " created_ms INTEGER NOT NULL, kind INTEGER NOT NULL, revision INTEGER NOT NULL,"              \
    " until_ms INTEGER NOT NULL, PRIMARY KEY(project_name, hash, created_ms))"                     \
    " STRICT, WITHOUT ROWID;"                                                                      \
    "CREATE TRIGGER mutation_suppressed AFTER DELETE ON mutation_audit WHEN old.kind = 'deletion'" \
    " OR old.state <> 'cancelled' OR old.error_code IS NULL BEGIN INSERT INTO suppressions"        \
    " SELECT name, old.uuid, created_ms, old.kind = 'deletion', old.revision, old.accepted_ms"     \
    " FROM projects WHERE id = old.project" SUPPRESSION_UPSERT "; END;"                            \
    "INSERT INTO suppressions SELECT p.name, i.hash, p.created_ms, 2 + x.physical, 0,"             \
    " i.deleted_us / 1000 FROM person_ids i CROSS JOIN user_erasures x CROSS JOIN projects p"      \
    " WHERE i.deleted_us > 0 AND x.project = i.project AND p.id = i.project"                       \
    " AND i.deleted_us / 1000 BETWEEN x.requested_ms AND iif(x.finished_ms, x.finished_ms, "       \
    "1e15)" SUPPRESSION_UPSERT ";"

/* An id's below_revision is the next revision at its erasure, or 0 if that is unknown. */
#define SCHEMA_SUPPRESSION_BOUNDS                                                                  \
    "ALTER TABLE suppressions ADD COLUMN below_revision INTEGER NOT NULL DEFAULT 0;"               \
    "DROP TRIGGER mutation_suppressed;"                                                            \
    "CREATE TRIGGER mutation_suppressed AFTER DELETE ON mutation_audit WHEN old.kind = 'deletion'" \
    " OR old.state <> 'cancelled' OR old.error_code IS NULL BEGIN INSERT INTO suppressions"        \
    " SELECT name, old.uuid, created_ms, old.kind = 'deletion', old.revision, old.accepted_ms, 0"  \
    " FROM projects WHERE id = old.project" SUPPRESSION_UPSERT "; END;"
#define SUPPRESSION_MERGE \
    SUPPRESSION_UPSERT ", below_revision = max(below_revision, excluded.below_revision)"

/* Conditions for SQLite and ClickHouse, on a user's row `event` and that user's erasure `erased`.
 * The second holds if the row came first. Unless the first holds too, only the clock says so. */
#define ERASURE_IS_BOUNDED                        \
    "(erased.below_id > 0 AND event.event_id > 0" \
    " AND (event.revision = 0 OR erased.below_revision > 0 OR event.event_id >= erased.below_id))"
#define ERASURE_COVERS                                                        \
    "(CASE WHEN " ERASURE_IS_BOUNDED " THEN event.event_id < erased.below_id" \
    " AND (event.revision = 0 OR event.revision < erased.below_revision)"     \
    " ELSE event.changed_ms <= erased.until_ms END)"

#define VERIFY_SUPPRESSIONS                                                                   \
    "SELECT project_name, hash, 0, 'suppression of project ' || project_name || ': ' || CASE" \
    " WHEN length(hash) <> 16 OR max(kind NOT BETWEEN 0 AND 3) THEN 'it is damaged'"          \
    " END FROM suppressions WHERE (project_name, hash) > (?1, ?2)"                            \
    " GROUP BY project_name, hash ORDER BY project_name, hash LIMIT ?3"

/* Inside a store job: covers the id's events up to now. */
int suppression_add_id(struct sqlite3 *db, int64_t project, const struct uuid *hash, bool physical,
                       struct err *e) MUST_CHECK;

/* An event from a backup, on its way from one project into another or the same. */
struct returning_event {
    struct slice project[2];
    struct uuid id_hash[2]; /* of its distinct id, in each of them */
    struct uuid uuid;
    int64_t id, revision, received_ms, changed_ms;
    /* Its last correction that a restore had undone before the backup, or 0. That correction does
     * not replace the backup's version. */
    int64_t undone_revision;
};
/* Returns 1 if either project has erased, deleted or corrected it, 0 if not, or an error. *kept
 * starts as NULL, and the caller finalizes it. */
int suppression_covers(struct sqlite3 *db, struct sqlite3_stmt **kept,
                       const struct returning_event *event, struct err *e) MUST_CHECK;

/* Tells whether a project's erasures cover the past data of distinct ids. The erasures of a deleted
 * project with the same name do not count. */
struct erased_ids {
    struct sqlite3_stmt *find, *find_origin; /* NULL if the project has had no erasure */
    int64_t project;
    const char *project_name;
};

/* Borrows the name. Call erased_ids_close even after a failure. */
int erased_ids_open(struct erased_ids *out, struct sqlite3 *db, int64_t project,
                    const char *project_name, struct err *e) MUST_CHECK;
void erased_ids_close(struct erased_ids *erased);
/* Needs `find`. Sets *erased_ms to the time of the ID's erasure if that is time_us or later, and
 * else to 0. */
int erased_ids_find(const struct erased_ids *erased, const struct uuid *hash, int64_t time_us,
                    int64_t *erased_ms, struct err *e) MUST_CHECK;
/* The same for the ID that stands for an exported person (person_origins.h). */
int erased_ids_find_origin(const struct erased_ids *erased, const struct uuid *origin,
                           int64_t time_us, int64_t *erased_ms, struct err *e) MUST_CHECK;

#endif
