/* The prepared statements of this folder, as a part of STORE_STATEMENTS. */
#ifndef STORE_PERSON_STATEMENTS_H
#define STORE_PERSON_STATEMENTS_H

#include "store/persons/link_expiry.h"

#define PERSON_ID_SELECT                                                                     \
    "SELECT version, person, deleted_us, next, i.id, first_ms, reset, claim_us, claim_rank," \
    " cluster, hash, " LINK_EXPIRES("i") " FROM "
#define PERSON_ID_LOOKUP(index)                         \
    PERSON_ID_SELECT index " x CROSS JOIN person_ids i" \
                           " WHERE prefix = ?3 AND i.id = x.id AND hash = ?2 AND +project = ?1"

#define PERSON_STATEMENTS(X)                                                                       \
    X(PERSON_GET, "SELECT version, identified, created_ms, id_count, newest_id, profile, uuid"     \
                  " FROM persons WHERE id = ?1")                                                   \
    X(PERSON_ADD, "INSERT OR FAIL INTO persons VALUES(NULL, ?1, ?2, 0, 0, 0, 0, 0, '{}')")         \
    X(PERSON_SET, "UPDATE OR FAIL persons SET version = ?2, identified = ?3, created_ms = ?4,"     \
                  " id_count = ?5, newest_id = ?6, profile = ?7 WHERE id = ?1")                    \
    X(PERSON_ID_GET, PERSON_ID_SELECT "person_ids i WHERE id = ?1")                                \
    X(PERSON_ID_FIND,                                                                              \
      PERSON_ID_LOOKUP("person_ids_recent") " UNION ALL " PERSON_ID_LOOKUP("person_id_index"))     \
    X(PERSON_ID_ADD, "INSERT OR FAIL INTO person_ids VALUES(NULL,?,?,?,?,?,?,?,?,?,?,?,?,?)")      \
    X(PERSON_ID_SET, "UPDATE OR FAIL person_ids SET version = ?2, person = ?3, deleted_us = ?4,"   \
                     " next = ?5, distinct_id = iif(person = 0 OR ?3 = 0, ?6, distinct_id),"       \
                     " first_ms = ?7, reset = ?8, claim_us = ?9, claim_rank = ?10, cluster = ?11," \
                     " expires = " LINK_EXPIRES("person_ids") " WHERE id = ?1")                    \
    X(PERSON_REFUSAL_ADD,                                                                          \
      "INSERT INTO person_refusals SELECT NULL, ?1, ifnull(max(number), 0) + 1,"                   \
      " ?2, ?3, ?4, ?5, ?6, ?7, ?8, ?9 FROM person_refusals WHERE project = ?1"                    \
      " ON CONFLICT(hash, other_hash, reason, project) DO UPDATE SET received_ms = ?2, event_id "  \
      "= ?3,"                                                                                      \
      " uuid = ?4 WHERE ?10")                                                                      \
    X(PERSON_REFUSAL_TRIM, "DELETE FROM person_refusals WHERE project = ?1 AND number <="          \
                           " (SELECT max(number) FROM person_refusals WHERE project = ?1) - ?2")   \
    X(PERSON_REFUSAL_FORGET, "DELETE FROM person_refusals WHERE hash = ?1 OR other_hash = ?1")     \
    X(PERSON_ORIGIN_FIND,                                                                          \
      "SELECT i.id, person, deleted_us, reset, distinct_id"                                        \
      " FROM person_origins o CROSS JOIN person_ids i WHERE o.project = ?1 AND origin = ?2"        \
      " AND i.id = o.id AND +i.project = ?1")                                                      \
    X(PERSON_ORIGIN_SET, "REPLACE INTO person_origins VALUES(?1, ?2, ?3)")                         \
    X(PERSON_INDEX_ADD, "INSERT OR FAIL INTO person_ids_recent VALUES(?1, ?2)")                    \
    X(PERSON_BACKLOG_ADD, "INSERT OR FAIL INTO person_backlog VALUES(?,?,?,?,?,?,?,?,?,?,?,?)")    \
    X(PERSON_BACKLOG_FIRST, "SELECT min(event_id) FROM person_backlog WHERE project = ?1")         \
    X(DIRTY_ADD, "INSERT OR FAIL INTO identity_dirty VALUES(?1, ?2, ?3, ?4)")                      \
    X(DIRTY_REMOVE, "DELETE FROM identity_dirty WHERE version = ?1")

#endif
