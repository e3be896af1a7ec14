/* The statements with which verify_rows.c walks the pipeline tables. Each gives a key, a count, and
 * NULL or a description of what is wrong. */
#ifndef STORE_VERIFY_PIPELINES_H
#define STORE_VERIFY_PIPELINES_H

#define VERIFY_PIPELINES                                                                           \
    "SELECT id, 0, 'pipeline ' || name || ': ' || CASE"                                            \
    " WHEN project NOT IN (SELECT id FROM projects) THEN 'its project does not exist'"             \
    " WHEN NOT json_valid(settings) THEN 'its settings are damaged'"                               \
    " WHEN kind <> 'webhook' THEN NULL"                                                            \
    " WHEN id NOT IN (SELECT pipeline FROM webhooks) THEN 'its row in webhooks is missing'"        \
    " WHEN (SELECT count(*) FROM pipeline_secrets WHERE pipeline = id"                             \
    "  AND field IN ('url', 'secret')) <> 2 THEN 'its URL or secret is missing'"                   \
    " WHEN source = 'events' AND CAST(cursor AS INTEGER) >="                                       \
    "  (SELECT value FROM meta WHERE name = 'next_event_id') THEN 'its cursor is past all events'" \
    " END FROM pipelines WHERE id > ?1 ORDER BY id LIMIT ?3"

#define VERIFY_DEAD_LETTERS                                                \
    "SELECT id, 0, iif(pipeline IN (SELECT pipeline FROM webhooks), NULL," \
    " 'dead letter ' || id || ': its webhook does not exist')"             \
    " FROM dead_letters WHERE id > ?1 ORDER BY id LIMIT ?3"

#define VERIFY_EVENTS_HELD(row_bytes)                                                        \
    "SELECT id, 0, 'held event ' || id || ': ' || CASE"                                      \
    " WHEN project NOT IN (SELECT project FROM held_totals) THEN 'its project has no total'" \
    " WHEN length(uuid) <> 16 OR bytes <> " row_bytes " THEN 'it is damaged'"                \
    " WHEN id IN (SELECT id FROM events) THEN 'it is also queued'"                           \
    " END FROM events_held WHERE id > ?1 ORDER BY id LIMIT ?3"

#endif
