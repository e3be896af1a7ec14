/* The prepared statements of persons.c, as a part of STORE_STATEMENTS. */
#ifndef STORE_PERSON_STATEMENTS_H
#define STORE_PERSON_STATEMENTS_H

#define PERSON_STATEMENTS(X)                                                                     \
    X(PERSON_GET, "SELECT version, identified, created_ms, id_count, newest_id, profile, uuid"   \
                  " FROM persons WHERE id = ?1")                                                 \
    X(PERSON_ADD, "INSERT OR FAIL INTO persons VALUES(NULL, ?1, ?2, 0, 0, 0, 0, ?2, '{}')")      \
    X(PERSON_SET, "UPDATE OR FAIL persons SET version = ?2, identified = ?3, created_ms = ?4,"   \
                  " id_count = ?5, newest_id = ?6, profile = ?7 WHERE id = ?1")                  \
    X(PERSON_ID_GET, "SELECT version, person, deleted_us, next FROM person_ids"                  \
                     " WHERE project = ?1 AND hash = ?2")                                        \
    X(PERSON_ID_ADD, "INSERT OR FAIL INTO person_ids VALUES(?1, ?2, ?3, ?4, ?5, ?6, ?7)")        \
    X(PERSON_ID_SET, "UPDATE OR FAIL person_ids SET version = ?3, person = ?4, deleted_us = ?5," \
                     " next = ?6, distinct_id = iif(person = 0 OR ?4 = 0, ?7, distinct_id)"      \
                     " WHERE project = ?1 AND hash = ?2")                                        \
    X(DIRTY_ADD, "INSERT OR FAIL INTO identity_dirty VALUES(?1, ?2, ?3, ?4)")                    \
    X(DIRTY_REMOVE, "DELETE FROM identity_dirty WHERE version = ?1")

#endif
