-- The statements on person_ids_v1 that link_table.c and link_rows.c send. Other names are those of derived.sql.

-- ---- The migration ----

-- A table is replaced only if the operator has added nothing that the new one would lack.
-- name: old table
SELECT toString(uuid) AS id, ifNull(total_bytes, 0) AS bytes,
  (SELECT count() FROM tallyman.person_ids_v1 WHERE {{is a daily ID}}) AS daily,
  toUInt8(engine = 'ReplacingMergeTree' AND uuid != toUUID('00000000-0000-0000-0000-000000000000')
    AND partition_key = '' AND storage_policy = 'default' AND empty(dependencies_table)
    AND NOT match(create_table_query, ' (CONSTRAINT|INDEX|PROJECTION|TTL) ')
    AND (SELECT count() FROM system.columns WHERE database = 'tallyman' AND table = 'person_ids_v1') = 7) AS unchanged
FROM system.tables WHERE database = 'tallyman' AND name = 'person_ids_v1'
{{reading}}

-- name: create the copy
CREATE TABLE tallyman.person_ids_v1_next{{definition}} COMMENT '{{comment}}'

-- FINAL leaves out the tombstones, from which a restore learns of deletions.
-- name: fill the copy
INSERT INTO tallyman.person_ids_v1_next ({{columns}})
SELECT {{columns}} FROM tallyman.person_ids_v1 FINAL WHERE is_deleted = 0
UNION ALL
SELECT {{columns}} FROM tallyman.person_ids_v1 WHERE is_deleted = 1
{{reading}}, min_insert_block_size_bytes = 50000000
-- name: columns
project, id_hash, distinct_id, person_id, deleted_us, version, is_deleted

-- name: compare the copy
SELECT toUInt8((SELECT {{checksum}} FROM tallyman.person_ids_v1 FINAL WHERE is_deleted = 0)
  = (SELECT {{checksum}} FROM tallyman.person_ids_v1_next FINAL WHERE is_deleted = 0)) AS equal
{{reading}}
-- name: checksum
sum(cityHash64(toString(project), toString(id_hash), distinct_id, toString(person_id), deleted_us, version))

-- name: exchange
EXCHANGE TABLES tallyman.person_ids_v1 AND tallyman.person_ids_v1_next

-- name: count copies
SELECT count() AS n FROM system.tables WHERE database = 'tallyman' AND name = 'person_ids_v1_next'

-- name: merge
OPTIMIZE TABLE tallyman.person_ids_v1 FINAL

-- ---- Links that expire too early ----

-- name: expiring links
FROM tallyman.person_ids_v1 FINAL WHERE is_deleted = 0 AND expires < 65535

-- name: has expiring links
SELECT count() AS n FROM (SELECT 1 {{expiring links}} LIMIT 1)
{{reading}}

-- name: links of later events
SELECT DISTINCT project, toString(id_hash) AS hash
FROM (
  SELECT project, {{ID of a project}} AS id, toInt32(toDate32(least(received_at, timestamp))) AS day
  FROM tallyman.events_v2 WHERE {{is a daily ID}}) AS used
INNER JOIN (SELECT {{ID of a project}} AS id, id_hash, expires {{expiring links}}) AS linked USING (id)
WHERE day > expires
LIMIT 2000
{{reading}}
-- name: ID of a project
cityHash64(toString(project), distinct_id)

-- ---- Rows under other keys ----

-- Without FINAL, this also finds rows that have their tombstone already. Another one does no harm.
-- name: stored keys
SELECT DISTINCT project, toString(id_hash) AS hash, expires
FROM tallyman.person_ids_v1 WHERE is_deleted = 0 AND expires <= {{last day}} AND id_hash IN ({{hashes}})
{{reading}}
