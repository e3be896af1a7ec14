-- An example: an operator replaces persons_v1 with an empty table.
--
--   Step                                                   Fingerprint of the tables   persons_target in SQLite
--   all persons have been sent                             71                          71
--   the table is replaced, and so has a new UUID           58                          71
--   `describe the tables` shows the difference             58                          71
--   the deletions in person_ids_v1 are read back           58                          71
--   `mark a slice` is repeated until it marks no row       58                          58
--   the sender sends the marked rows                       58                          58
--
-- Deletions are read back first because a restored SQLite may lack them, and would send those persons again.
-- A crash before the fingerprint is saved repeats these steps.

-- ---- ClickHouse ----

-- The events table counts only among the replicated ones.
-- name: describe the tables
WITH name IN ('persons_v1', 'person_ids_v1') AS is_person_table, name = 'person_ids_v1_next' AS is_copy,
  startsWith(engine, 'Replicated') AS is_replicated
SELECT
  countIf(is_person_table) AS person_tables,
  countIf(is_replicated AND NOT is_copy) AS replicated_tables,
  countIf(is_copy) AS copies,
  countIf(name = 'person_ids_v1' AND position(sorting_key, 'expires') > 0) AS sorted_links,
  1 + sumIf(bitShiftRight(cityHash64({{identity}}), 4), is_person_table) AS fingerprint
FROM system.tables
WHERE database = 'tallyman' AND name IN ('events_v2', 'persons_v1', 'person_ids_v1', 'person_ids_v1_next')

-- Replicas of one table can have different UUIDs. The guard sets a comment after damage.
-- Releases up to 0.10.0 could lose persons on replicas. They lack this suffix, so an upgrade sends all persons again.
-- name: identity
if(is_replicated, concat(engine_full, ' on every replica'), concat(toString(uuid), comment))

-- ---- SQLite ----

-- Rows that are added after this are marked as they are added.
-- name: last rows
SELECT (SELECT max(id) FROM persons) AS last_person, (SELECT max(id) FROM person_ids) AS last_id

-- A row of identity_dirty names either a person or a distinct ID, and has 0 for the other.
-- name: mark a slice
REPLACE INTO identity_dirty
SELECT * FROM (
  SELECT version, project, id, 0 FROM persons
  WHERE id > :after_person AND id <= :last_person AND {{project is live}} ORDER BY id LIMIT {{slice rows}})
UNION ALL
SELECT * FROM (
  SELECT version, project, 0, id FROM person_ids
  WHERE id > :after_id AND id <= :last_id AND {{project is live}} ORDER BY id LIMIT {{slice rows}})
RETURNING person, id
