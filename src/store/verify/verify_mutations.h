/* The statements with which verify_rows.c walks the mutation tables. Each gives a key, a count,
 * and NULL or a description of what is wrong. */
#ifndef STORE_VERIFY_MUTATIONS_H
#define STORE_VERIFY_MUTATIONS_H

#define VERIFY_MUTATION_AUDIT                                                                   \
    "SELECT a.revision, 0, 'mutation ' || a.revision || ': ' || CASE"                           \
    " WHEN a.project NOT IN (SELECT id FROM projects) THEN 'its project does not exist'"        \
    " WHEN length(a.uuid) <> 16 THEN 'its UUID is malformed'"                                   \
    " WHEN a.revision > ifnull((SELECT value FROM meta WHERE name = 'last_revision'), 0)"       \
    "  THEN 'it is above the revision counter'"                                                 \
    " WHEN a.kind NOT IN ('correction', 'deletion') OR a.state NOT IN"                          \
    "  ('pending', 'rejected', 'applied', 'cancelled', 'superseded')"                           \
    "  THEN 'its kind or state is unknown'"                                                     \
    " WHEN (a.state IN ('pending', 'rejected')) <> (o.revision IS NOT NULL)"                    \
    "  THEN 'it is ' || a.state || iif(o.revision, ' but in', ' but not in') || ' the outbox'"  \
    " WHEN o.revision AND EXISTS(SELECT 1 FROM mutation_audit n WHERE n.project = a.project"    \
    "  AND n.uuid = a.uuid AND n.revision > a.revision) THEN 'it is unfinished but not newest'" \
    " WHEN a.kind = 'deletion' AND EXISTS(SELECT 1 FROM events e WHERE e.id = a.event_id"       \
    "  AND e.uuid = a.uuid) THEN 'the deleted event is still queued'"                           \
    " END FROM mutation_audit a LEFT JOIN mutation_outbox o USING (revision)"                   \
    " WHERE a.revision > ?1 ORDER BY a.revision LIMIT ?3"

#define VERIFY_MUTATION_OUTBOX                                                         \
    "SELECT o.revision, 0, 'mutation ' || o.revision || ': ' || CASE"                  \
    " WHEN a.project IS NOT o.project THEN 'it is in the outbox but not in the audit'" \
    " WHEN iif(a.kind = 'deletion', length(o.payload) > 0,"                            \
    "  NOT json_valid(CAST(o.payload AS TEXT))) THEN 'its payload is damaged'"         \
    " END FROM mutation_outbox o LEFT JOIN mutation_audit a USING (revision)"          \
    " WHERE o.revision > ?1 ORDER BY o.revision LIMIT ?3"

#endif
