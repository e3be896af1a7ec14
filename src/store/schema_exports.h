/* The migration that adds scheduled exports (exports.h), and verify's statements for its tables. */
#ifndef STORE_SCHEMA_EXPORTS_H
#define STORE_SCHEMA_EXPORTS_H

/* deleted_exports keeps what a project's deletion needs to remove an export's objects. An export
 * that never reached its bucket has none, and must not block the deletion. */
#define SCHEMA_EXPORTS                                                                        \
    "ALTER TABLE pipelines ADD COLUMN adopting INTEGER NOT NULL DEFAULT 0;"                   \
    "CREATE TABLE export_runs(pipeline INTEGER NOT NULL, start_ms INTEGER NOT NULL,"          \
    " end_ms INTEGER NOT NULL, previous_mark INTEGER NOT NULL, mark INTEGER NOT NULL,"        \
    " revision INTEGER NOT NULL, marked_ms INTEGER NOT NULL, published_ms INTEGER NOT NULL,"  \
    " row_count INTEGER NOT NULL, bytes INTEGER NOT NULL, file_count INTEGER NOT NULL,"       \
    " last_uuid TEXT NOT NULL, files TEXT NOT NULL, manifest TEXT NOT NULL,"                  \
    " PRIMARY KEY(pipeline, end_ms)) STRICT;"                                                 \
    "CREATE TABLE deleted_exports(id INTEGER PRIMARY KEY, project INTEGER NOT NULL,"          \
    " name TEXT NOT NULL, settings TEXT NOT NULL, sealed BLOB NOT NULL) STRICT;"              \
    "CREATE TRIGGER export_removed BEFORE DELETE ON pipelines WHEN old.kind = 's3' BEGIN"     \
    " INSERT INTO deleted_exports SELECT old.id, old.project, old.name, old.settings, sealed" \
    "  FROM pipeline_secrets WHERE pipeline = old.id AND (old.last_success_ms > 0"            \
    "  OR EXISTS(SELECT 1 FROM export_runs r WHERE r.pipeline = old.id));"                    \
    " DELETE FROM export_runs WHERE pipeline = old.id; END;"

#define VERIFY_EXPORT_RUNS                                                                        \
    "SELECT rowid, 0, 'export run ' || rowid || ': ' || CASE"                                     \
    " WHEN pipeline NOT IN (SELECT id FROM pipelines) THEN 'its pipeline does not exist'"         \
    " WHEN mark < previous_mark OR mark >= (SELECT value FROM meta WHERE name = 'next_event_id')" \
    "  THEN 'its mark is out of range'"                                                           \
    " WHEN NOT json_valid('[' || files || ']') OR NOT json_valid('[' || manifest || ']')"         \
    "  THEN 'its manifest is damaged'"                                                            \
    " WHEN EXISTS(SELECT 1 FROM export_runs p WHERE p.pipeline = r.pipeline"                      \
    "  AND p.end_ms = r.start_ms AND (p.mark <> r.previous_mark OR p.published_ms = 0))"          \
    "  THEN 'it does not continue the previous run'"                                              \
    " END FROM export_runs r WHERE rowid > ?1 ORDER BY rowid LIMIT ?3"

#define VERIFY_DELETED_EXPORTS                                                         \
    "SELECT id, 0, 'deleted export ' || name || ': ' || CASE"                          \
    " WHEN project NOT IN (SELECT id FROM projects) THEN 'its project does not exist'" \
    " WHEN NOT json_valid(settings) THEN 'its settings are damaged'"                   \
    " END FROM deleted_exports WHERE id > ?1 ORDER BY id LIMIT ?3"

#endif
