/* The statements with which verify_rows.c walks the tables of user erasures. Each gives a key, a
 * count, and NULL or a description of what is wrong. No description names a user. */
#ifndef STORE_VERIFY_ERASURES_H
#define STORE_VERIFY_ERASURES_H

#include "store/mutations/suppression.h"
#include "store/mutations/user_erasure.h"

_Static_assert(ERASURE_DONE == 9 && ERASURE_LIFETIME == 10,
               "VERIFY_USER_ERASURES has these numbers");

#define VERIFY_USER_ERASURES                                                       \
    "SELECT id, 0, 'erasure ' || id || ': ' || CASE"                               \
    " WHEN project NOT IN (SELECT id FROM projects) THEN 'its project is missing'" \
    " WHEN step NOT BETWEEN 0 AND 10 OR (step = 9) <> (finished_ms <> 0)"          \
    "  THEN 'its step is invalid'"                                                 \
    " WHEN finished_ms <> 0 AND length(subject) <> 0 AND queued + delivered = 0"   \
    "  THEN 'it is finished but still has its subject'"                            \
    " WHEN length(subject) NOT IN (16, iif(finished_ms, 0, 16))"                   \
    "  OR length(after_uuid) <> 16 OR NOT json_valid(places) THEN 'it is damaged'" \
    " END FROM user_erasures WHERE id > ?1 ORDER BY id LIMIT ?3"

#define VERIFY_USER_ERASURE_IDS                                                       \
    "SELECT i.id, 0, 'id of erasure ' || i.erasure || ': ' || CASE"                   \
    " WHEN x.project IS NOT i.project THEN 'its erasure is missing'"                  \
    " WHEN x.finished_ms <> 0 THEN 'its erasure is finished'"                         \
    " WHEN length(i.hash) <> 16 OR i.search NOT BETWEEN 0 AND 2 THEN 'it is damaged'" \
    " END FROM user_erasure_ids i LEFT JOIN user_erasures x ON x.id = i.erasure"      \
    " WHERE i.id > ?1 ORDER BY i.id LIMIT ?3"

/* The walk's key has two columns, so the few links of one hash are checked together. */
#define VERIFY_ERASED_ID_LINKS                                                          \
    "SELECT l.project, l.hash, 0, 'erased id of project ' || l.project || ': ' || CASE" \
    " WHEN length(l.hash) <> 16 THEN 'it is damaged'"                                   \
    " WHEN max(p.project IS NOT l.project) THEN 'its person is missing'"                \
    " END FROM erased_id_links l LEFT JOIN persons p ON p.id = l.person"                \
    " WHERE (l.project, l.hash) > (?1, ?2)"                                             \
    " GROUP BY l.project, l.hash ORDER BY l.project, l.hash LIMIT ?3"

#define VERIFY_ERASURE_FILLER                                         \
    "SELECT id, 0, 'erasure filler ' || id || ': ' || CASE"           \
    " WHEN project <> 0 AND project NOT IN (SELECT id FROM projects)" \
    " THEN 'its project is missing'"                                  \
    " END FROM erasure_filler WHERE id > ?1 ORDER BY id LIMIT ?3"

#endif
