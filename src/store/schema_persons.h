/* The migration that adds persons (persons.h), and verify's statements for its tables. */
#ifndef STORE_SCHEMA_PERSONS_H
#define STORE_SCHEMA_PERSONS_H

/* Each page that a commit changes at a random place slows capture down. So a person's ids form a
 * list, from newest_id through `next`, instead of having an index, and identity_dirty is ordered by
 * version. A deleted or merged person has no ids. A deleted id has person 0 and no text. */
#define SCHEMA_PERSONS                                                                           \
    "CREATE TABLE persons(id INTEGER PRIMARY KEY, project INTEGER NOT NULL, uuid BLOB NOT NULL," \
    " version INTEGER NOT NULL, identified INTEGER NOT NULL, created_ms INTEGER NOT NULL,"       \
    " id_count INTEGER NOT NULL, newest_id BLOB NOT NULL, profile TEXT NOT NULL) STRICT;"        \
    "CREATE INDEX persons_project ON persons(project);"                                          \
    "CREATE TABLE person_ids(project INTEGER NOT NULL, hash BLOB NOT NULL,"                      \
    " version INTEGER NOT NULL, person INTEGER NOT NULL, deleted_us INTEGER NOT NULL,"           \
    " next BLOB NOT NULL, distinct_id TEXT NOT NULL, PRIMARY KEY(project, hash))"                \
    " STRICT, WITHOUT ROWID;"                                                                    \
    "CREATE TABLE identity_dirty(version INTEGER PRIMARY KEY, project INTEGER NOT NULL,"         \
    " person INTEGER NOT NULL, hash BLOB NOT NULL) STRICT;"                                      \
    "CREATE TABLE person_builds(project INTEGER PRIMARY KEY, after_id INTEGER NOT NULL) STRICT;"

#endif
