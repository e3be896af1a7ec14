/* The prepared statements of this folder, as a part of STORE_STATEMENTS. */
#ifndef STORE_PERSON_STATEMENTS_H
#define STORE_PERSON_STATEMENTS_H

#define PERSON_ID_SELECT "SELECT version, person, deleted_us, next, i.id FROM "
#define PERSON_ID_LOOKUP(index)                         \
    PERSON_ID_SELECT index " x CROSS JOIN person_ids i" \
                           " WHERE prefix = ?3 AND i.id = x.id AND hash = ?2 AND +project = ?1"

#define PERSON_STATEMENTS(X)                                                                     \
    X(PERSON_GET, "SELECT version, identified, created_ms, id_count, newest_id, profile, uuid"   \
                  " FROM persons WHERE id = ?1")                                                 \
    X(PERSON_ADD, "INSERT OR FAIL INTO persons VALUES(NULL, ?1, ?2, 0, 0, 0, 0, 0, '{}')")       \
    X(PERSON_SET, "UPDATE OR FAIL persons SET version = ?2, identified = ?3, created_ms = ?4,"   \
                  " id_count = ?5, newest_id = ?6, profile = ?7 WHERE id = ?1")                  \
    X(PERSON_ID_GET, PERSON_ID_SELECT "person_ids i WHERE id = ?1")                              \
    X(PERSON_ID_FIND,                                                                            \
      PERSON_ID_LOOKUP("person_ids_recent") " UNION ALL " PERSON_ID_LOOKUP("person_id_index"))   \
    X(PERSON_ID_ADD, "INSERT OR FAIL INTO person_ids VALUES(NULL, ?1, ?2, ?3, ?4, ?5, ?6, ?7)")  \
    X(PERSON_ID_SET, "UPDATE OR FAIL person_ids SET version = ?2, person = ?3, deleted_us = ?4," \
                     " next = ?5, distinct_id = iif(person = 0 OR ?3 = 0, ?6, distinct_id)"      \
                     " WHERE id = ?1")                                                           \
    X(PERSON_INDEX_ADD, "INSERT OR FAIL INTO person_ids_recent VALUES(?1, ?2)")                  \
    X(PERSON_BACKLOG_ADD, "INSERT OR FAIL INTO person_backlog VALUES(?,?,?,?,?,?,?,?,?,?)")      \
    X(PERSON_BACKLOG_FIRST, "SELECT min(event_id) FROM person_backlog WHERE project = ?1")       \
    X(DIRTY_ADD, "INSERT OR FAIL INTO identity_dirty VALUES(?1, ?2, ?3, ?4)")                    \
    X(DIRTY_REMOVE, "DELETE FROM identity_dirty WHERE version = ?1")

#endif
