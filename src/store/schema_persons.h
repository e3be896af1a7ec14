/* The migration that adds persons (persons.h), and verify's statements for its tables. */
#ifndef STORE_SCHEMA_PERSONS_H
#define STORE_SCHEMA_PERSONS_H

#include "store/persons/person_index.h"

/* Each page that a commit changes at a random place slows capture down. So new rows are appended,
 * and a person's ids form a list, from newest_id through `next`, instead of having an index. A
 * deleted or merged person has no ids. A deleted id has person 0 and no text. A mark in
 * identity_dirty names a row of persons (`person`) or of person_ids (`id`); the other is 0. */
// clang-format off
#define SCHEMA_PERSONS                                                                           \
    "CREATE TABLE persons(id INTEGER PRIMARY KEY, project INTEGER NOT NULL, uuid BLOB NOT NULL," \
    " version INTEGER NOT NULL, identified INTEGER NOT NULL, created_ms INTEGER NOT NULL,"       \
    " id_count INTEGER NOT NULL, newest_id INTEGER NOT NULL, profile TEXT NOT NULL) STRICT;"     \
    "CREATE INDEX persons_project ON persons(project);"                                          \
    "CREATE TABLE person_ids(id INTEGER PRIMARY KEY, project INTEGER NOT NULL,"                  \
    " hash BLOB NOT NULL, version INTEGER NOT NULL, person INTEGER NOT NULL,"                    \
    " deleted_us INTEGER NOT NULL, next INTEGER NOT NULL, distinct_id TEXT NOT NULL) STRICT;"    \
    "CREATE INDEX person_ids_project ON person_ids(project);"                                    \
    PERSON_INDEX_SCHEMA("", "person_id_index")                                                   \
    "CREATE TABLE identity_dirty(version INTEGER PRIMARY KEY, project INTEGER NOT NULL,"         \
    " person INTEGER NOT NULL, id INTEGER NOT NULL) STRICT;"                                     \
    "CREATE TABLE person_builds(project INTEGER PRIMARY KEY, after_id INTEGER NOT NULL) STRICT;"

#define SCHEMA_PERSON_BACKLOG                                                                    \
    "CREATE TABLE person_backlog(event_id INTEGER PRIMARY KEY, project INTEGER NOT NULL,"        \
    " historical INTEGER NOT NULL, received_ms INTEGER NOT NULL, timestamp_us INTEGER NOT NULL," \
    " type TEXT NOT NULL, event TEXT NOT NULL, distinct_id TEXT NOT NULL,"                       \
    " anonymous_id TEXT NOT NULL, properties TEXT NOT NULL) STRICT;"                             \
    "CREATE INDEX person_backlog_project ON person_backlog(project);"                            \
    "CREATE TRIGGER person_backlog_deleted AFTER INSERT ON mutation_audit"                       \
    " WHEN new.kind = 'deletion' BEGIN DELETE FROM person_backlog"                               \
    " WHERE event_id = new.event_id AND project = new.project; END;"

/* Claims on ids (persons.h), rebuilds, and the list of refusals (person_refusals.h). */
#define SCHEMA_PERSON_CLAIMS                                                                     \
    "ALTER TABLE person_ids ADD COLUMN first_ms INTEGER NOT NULL DEFAULT 0;"                     \
    "ALTER TABLE person_ids ADD COLUMN reset INTEGER NOT NULL DEFAULT 0;"                        \
    "ALTER TABLE person_ids ADD COLUMN claim_us INTEGER NOT NULL DEFAULT 0;"                     \
    "ALTER TABLE person_ids ADD COLUMN claim_rank INTEGER NOT NULL DEFAULT 0;"                   \
    "ALTER TABLE person_ids ADD COLUMN cluster INTEGER NOT NULL DEFAULT 0;"                      \
    "ALTER TABLE person_backlog ADD COLUMN uuid BLOB;"                                           \
    "CREATE TABLE person_rebuilds(project INTEGER PRIMARY KEY, after_person INTEGER NOT NULL,"   \
    " through_event INTEGER NOT NULL) STRICT;"                                                   \
    "CREATE TABLE person_refusals(id INTEGER PRIMARY KEY, project INTEGER NOT NULL,"             \
    " number INTEGER NOT NULL, received_ms INTEGER NOT NULL, event_id INTEGER NOT NULL,"         \
    " uuid BLOB NOT NULL, reason TEXT NOT NULL, hash BLOB NOT NULL, other_hash BLOB NOT NULL,"   \
    " distinct_id TEXT NOT NULL, other_id TEXT NOT NULL,"                                        \
    " UNIQUE(hash, other_hash, reason, project)) STRICT;"                                        \
    "CREATE INDEX person_refusals_project ON person_refusals(project, number);"                  \
    "CREATE INDEX person_refusals_other ON person_refusals(other_hash);"                         \
    "CREATE INDEX person_refusals_event ON person_refusals(event_id);"                           \
    "CREATE TRIGGER person_refusals_event_deleted AFTER INSERT ON mutation_audit"                \
    " WHEN new.kind = 'deletion' BEGIN DELETE FROM person_refusals"                              \
    " WHERE event_id = new.event_id AND +project = new.project; END;"

/* person_origins.h, and the same for events that wait in the backlog. */
#define SCHEMA_PERSON_ORIGINS                                                             \
    "CREATE TABLE person_origins(project INTEGER NOT NULL, origin BLOB NOT NULL,"         \
    " id INTEGER NOT NULL, PRIMARY KEY(project, origin)) STRICT, WITHOUT ROWID;"          \
    "ALTER TABLE person_backlog ADD COLUMN exported TEXT NOT NULL DEFAULT '';"

/* link_expiry.h */
#define SCHEMA_LINK_EXPIRY "ALTER TABLE person_ids ADD COLUMN expires INTEGER;"

#define VERIFY_PERSON_ORIGINS                                                                  \
    "SELECT project, origin, 0, 'imported person ' || lower(hex(origin)) || ': ' || CASE"      \
    " WHEN project NOT IN (SELECT id FROM projects) THEN 'its project is missing'"             \
    " WHEN length(origin) <> 16 THEN 'it is damaged'"                                          \
    " WHEN NOT EXISTS(SELECT 1 FROM person_ids i WHERE i.id = o.id AND i.project = o.project)" \
    " THEN 'its distinct id is missing' END FROM person_origins o"                             \
    " WHERE (project, origin) > (?1, ?2) ORDER BY project, origin LIMIT ?3"

#define VERIFY_PERSON_REFUSALS                                                           \
    "SELECT id, 0, 'refused person change ' || number || ': ' || CASE"                   \
    " WHEN project NOT IN (SELECT id FROM projects) THEN 'its project is missing'"       \
    " WHEN length(uuid) <> 16 THEN 'it is damaged'"                                      \
    " END FROM person_refusals WHERE id > ?1 ORDER BY id LIMIT ?3"

#define VERIFY_PERSON_BACKLOG                                                      \
    "SELECT event_id, 0, 'person change of event ' || event_id || ': ' || CASE"    \
    " WHEN project NOT IN (SELECT id FROM projects) THEN 'its project is missing'" \
    " WHEN NOT json_valid(properties) THEN 'it is damaged'"                        \
    " END FROM person_backlog WHERE event_id > ?1 ORDER BY event_id LIMIT ?3"

#define VERIFY_PERSONS                                                                    \
    "SELECT id, 0, 'person ' || lower(hex(uuid)) || ': ' || CASE"                         \
    " WHEN project NOT IN (SELECT id FROM projects) THEN 'its project is missing'"        \
    " WHEN project IN (SELECT project FROM project_deletions) THEN NULL"                  \
    " WHEN length(uuid) <> 16 OR NOT json_valid(profile) THEN 'its profile is damaged'"   \
    " WHEN id_count <> (WITH RECURSIVE list(id) AS (SELECT p.newest_id UNION"             \
    "  SELECT i.next FROM list CROSS JOIN person_ids i WHERE i.id = list.id"              \
    "  AND i.person = p.id) SELECT count(*) - 1 FROM list)"                               \
    " THEN 'its list of ids is broken' END FROM persons p WHERE id > ?1 ORDER BY id LIMIT ?3"

#define VERIFY_PERSON_IDS                                                                         \
    "SELECT id, 0, 'distinct id ' || lower(hex(hash)) || ': ' || CASE"                            \
    " WHEN project NOT IN (SELECT id FROM projects) THEN 'its project is missing'"                \
    " WHEN person <> 0 AND NOT EXISTS(SELECT 1 FROM persons p WHERE p.id = i.person"              \
    "  AND p.project = i.project AND p.id_count > 0) THEN 'its person is missing'"                \
    " WHEN id <= " PERSON_LAST_INDEXED " AND NOT EXISTS(SELECT 1 FROM person_id_index x"          \
    "  WHERE prefix = " PERSON_PREFIX("i.hash") " AND x.id = i.id) THEN 'it is not in the index'" \
    " END FROM person_ids i WHERE id > ?1 ORDER BY id LIMIT ?3"
// clang-format on

#endif
