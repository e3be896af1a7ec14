-- The statements of the job that migrates and maintains events_v2. docs/internals/events-table.md explains the design.

-- The cold tier's TTL, as it stands in engine_full.
-- name: tier
extract(engine_full, 'TTL toDateTime[(]received_at[)] [+] toIntervalDay[(][0-9]+[)] TO VOLUME .cold. ')

-- The next table is current if it was created for this events_v2 and has the same cold tier.
-- name: catalog
WITH name = 'events_v2' AS events, name = 'events_v2_next' AS next
SELECT countIf(events) AS has_events,
  {{in time order}} AS sorted,
  countIf(events AND match(engine, '^(Replicated|Shared)')) AS replicated,
  countIf(events AND startsWith(engine, 'Replicated')) AS needs_cluster,
  sumIf(ifNull(total_bytes, 0), events) AS bytes,
  countIf(events AND {{is sparse}}) AS sparse,
  countIf(next) AS has_next,
  toUInt8(startsWith(maxIf(comment, next), concat('replaces ', maxIf(toString(uuid), events)))
    AND maxIf({{tier}}, next) = maxIf({{tier}}, events)) AS next_is_current,
  countIf(name = 'events_v2_next_feed') AS has_feed,
  countIf(startsWith(name, 'events_by_time')) AS has_retired,
  countIf(name = 'events_by_time_feed') AS has_retired_feed,
  countIf(name IN ('events_v2_sorted', 'events_v2_replaced')) AS has_printed_leftover,
  countIf(name = 'sessions_v1') AS has_sessions,
  countIf(name = 'session_parts') AS has_sessions_view,
  {{has condition cache}} AS has_condition_cache,
  toUnixTimestamp64Milli(now64(3)) AS now_ms
FROM system.tables
WHERE database IN ('tallyman', 'q_columns') AND name IN ('events_v2', 'events_v2_next', 'events_v2_next_feed',
  'events_by_time', 'events_by_time_feed', 'events_v2_sorted', 'events_v2_replaced', 'sessions_v1', 'session_parts')
{{reading}}

-- Queries on such a table spend their time opening parts. A property column would save little, and rewrite them all.
-- name: is sparse
ifNull(active_parts > 30 AND total_rows < active_parts * 1000, 0)

-- ClickHouse has it since 25.3.
-- name: lists condition cache
(SELECT count() FROM system.settings WHERE name = 'use_query_condition_cache')

-- 1 if the server has the setting, and neither its configuration nor the table has a value for it.
-- name: has default merges
SELECT count() AS n FROM system.merge_tree_settings
WHERE name = 'merge_selector_base' AND NOT changed AND 0 = (SELECT count() FROM system.tables
  WHERE database = 'tallyman' AND name = 'events_v2' AND position(engine_full, 'merge_selector_base') > 0)

-- _slots_version gets the number 255.
-- name: property columns
SELECT toUInt8OrDefault(replaceOne(name, '_property_', ''), toUInt8(255)) AS number, comment,
  toUInt64OrZero(default_expression) AS version
FROM system.columns WHERE database = 'tallyman' AND table = 'events_v2' AND startsWith(name, '_')

-- name: retired cluster
SELECT replaceRegexpOne(comment, '^cluster (.*)$', ' ON CLUSTER ''\\1''') AS clause
FROM system.tables
WHERE database = 'tallyman' AND name = 'events_by_time' AND startsWith(engine, 'Replicated')
  AND match(comment, '^cluster [[:word:].{}-]{1,100}$')

-- A part's name ends with its first block, last block, level and, if any, latest mutation. A mutation has
-- finished when no part from before it is left. This does not work on a replicated table, which numbers each
-- partition separately.
-- name: signs
WITH splitByChar('_', part_name) AS name, toUInt64OrZero(name[5]) AS mutation
SELECT sum(rows_in_granule) AS rows, max(toUInt64OrZero(name[3])) AS last_block, max(mutation) AS latest,
  toUInt8(min(greatest(mutation, toUInt64OrZero(name[2]))) < latest) AS mutating, {{numbering}} AS numbering
FROM mergeTreeIndex('{{database}}', 'events_v2')
{{reading}}

-- The same for an external server. A mutation's number orders those of one second.
-- name: listed signs
WITH toUInt64(create_time) * 1000000 + toUInt64OrZero(extract(mutation_id, '[0-9]+')) % 1000000 AS mutation
SELECT (SELECT count() FROM tallyman.events_v2) AS rows, max(mutation) AS latest, max(is_done = 0) AS mutating,
  maxIf(mutation, NOT match(command, '{{own mutation}}|MATERIALIZE COLUMN .?_(property_|slots_version)')) AS latest_direct
FROM system.mutations WHERE database = 'tallyman' AND table = 'events_v2'
{{reading}}, apply_deleted_mask = 0

-- The session table's rows without a project record the mutations after which it was compared with the events.
-- name: checked mutation
SELECT max(version) AS mutation FROM tallyman.sessions_v1 WHERE project = ''
-- name: save checked mutation
INSERT INTO tallyman.sessions_v1 (project, is_state, version) SELECT '', 1, {{mutation}}
-- The session table ignores changes from before the clock was set back, so it may have missed them.
-- name: revision from a later time
SELECT 1 AS n FROM tallyman.events_v2
WHERE {{local}} AND inserted_at > toUnixTimestamp64Milli(now64(3)) AND revision > 0 LIMIT 1{{reading}}

-- ---- Duplicates ----

-- Of a UUID's copies, the one with the highest revision, event ID and receipt time is kept. The list names
-- rows and not copies, so no deletion can remove the highest row, whatever is inserted meanwhile.
-- `kept_id` is 0 for a tombstone.
-- name: losing rows
SELECT concat('(hex(project), uuid, toUnixTimestamp64Milli(received_at), revision) IN (',
  arrayStringConcat(groupArray(row), ','), ')') AS condition, count() AS rows,
  groupArray(map('project', project, 'day', toString(toUInt16(toDate(time))), 'id', toString(id),
    'kept_id', toString(kept_id), 'kept_ms', toString(toUnixTimestamp64Milli(kept)))) AS counted
FROM (
  SELECT project, time, id, kept, kept_id, toString((hex(project), uuid, toUnixTimestamp64Milli(time), version)) AS row
  FROM (
    SELECT project, uuid, argMax(received_at, (revision, event_id, received_at)) AS kept,
      argMax(if(is_deleted = 0, event_id, 0), (revision, event_id, received_at)) AS kept_id,
      groupArrayIf(received_at, is_deleted = 0) AS times, groupArrayIf(revision, is_deleted = 0) AS versions,
      groupArrayIf(event_id, is_deleted = 0) AS ids
    FROM tallyman.events_v2
    WHERE (project, uuid) IN (
      SELECT project, uuid FROM tallyman.events_v2 WHERE {{candidates}}
      GROUP BY project, uuid HAVING min(received_at) != max(received_at))
    GROUP BY project, uuid)
  ARRAY JOIN times AS time, versions AS version, ids AS id
  WHERE time != kept
  LIMIT 1000)
HAVING count() > 0
{{reading}}, optimize_aggregation_in_order = 1

-- name: revised
uuid IN (SELECT uuid FROM tallyman.events_v2 WHERE revision > 0)

-- The audit leaves the cold tier's bucket alone.
-- name: new
{{local}} AND inserted_at > {{since}} AND inserted_at <= {{until}}
-- name: new or in a gap
inserted_at > {{since}}{{or in a gap}}

-- Ten minutes cover the rows that were waiting for the audit when the server stopped.
-- name: start of the audit
SELECT greatest(toInt64(max(inserted_at)) - 600000, 1) AS since_ms FROM tallyman.events_v2
WHERE {{local}} AND inserted_at <= toUnixTimestamp64Milli(now64(3))
{{reading}}

-- name: next new rows
SELECT max(inserted_at) AS until_ms, toUInt8(count() = 500000) AS more
FROM (SELECT inserted_at FROM tallyman.events_v2 WHERE {{new}} ORDER BY inserted_at LIMIT 500000)
{{reading}}

-- name: rows with new UUIDs
{{local}} AND ({{others}}) AND uuid IN (SELECT uuid FROM tallyman.events_v2 WHERE {{new}})

-- ---- The migration ----

-- name: the old table
system.tables WHERE database = 'tallyman' AND name = 'events_v2'

-- The table is unchanged if its definition is that of a release, and no materialized view of the operator's
-- reads it. The comparison ignores the layout of the text, and the clauses that a release may add or lack.
-- name: old table
WITH '[[:space:]`()]' AS layout,
  ',INDEXi_event_idevent_idTYPEminmaxGRANULARITY1|,old_parts_lifetime=480|,index_granularity=8192' AS optional,
  $definition${{tier settings}}$definition$ AS settings,
  if(settings = '', '', {{tier}}) AS tier,
  replaceOne(replaceOne(substring(create_table_query, position(create_table_query, '(')), settings, ''), tier, '')
    AS own_definition,
  arrayMap(text -> replaceRegexpAll(replaceRegexpAll(text, layout, ''), optional, ''),
    [own_definition, $definition${{old definition}}$definition$]) AS definitions
SELECT uuid, tier AS ttl,
  toUInt8(definitions[1] = definitions[2] AND uuid != toUUID('00000000-0000-0000-0000-000000000000')
    AND hasAll(['events_by_time_feed', 'events_v2_next_feed'], dependencies_table)) AS unchanged
FROM {{the old table}}

-- The new table is no larger than the old one, and a merge needs a quarter more. With a cold tier, the copied
-- rows move on to the bucket.
-- name: missing space
WITH sumIf(total_bytes, name = 'events_v2') AS old, sumIf(total_bytes, name = 'events_v2_next') AS new,
  greatest(old * 1.25 - new, old / 4) AS remaining,
  if(countIf(storage_policy = 'tiered') > 0, least(remaining, 4e9), remaining) AS needed
SELECT toUInt64(greatest(ceil((needed + {{reserve}} - filesystemAvailable()) / 1048576), 0)) AS mebibytes
FROM system.tables WHERE database = 'tallyman' AND name IN ('events_v2', 'events_v2_next')

-- name: create the feed
CREATE MATERIALIZED VIEW IF NOT EXISTS tallyman.events_v2_next_feed TO tallyman.events_v2_next
AS SELECT {{columns}} FROM tallyman.events_v2

-- The next table's comment has the month that was being copied, and the key at which that continues.
-- name: next month
WITH splitByChar(' ', assumeNotNull(
  (SELECT any(comment) FROM system.tables WHERE database = 'tallyman' AND name = 'events_v2_next'))) AS words
SELECT min(first) AS month, if(words[3] = toString(month), extract(words[4], '^[-[:xdigit:]]+$'), '') AS saved_key
FROM (
  SELECT toYYYYMM(min(received_at)) AS first FROM tallyman.events_v2
  WHERE toYYYYMM(received_at) > {{month}} HAVING count() > 0
  UNION ALL
  SELECT toYYYYMM(min(received_at)) AS first FROM tallyman.events_v2_next
  WHERE toYYYYMM(received_at) > {{month}} HAVING count() > 0)
{{reading}}

-- name: in the month
startsWith(_partition_id, '{{month}}')
-- name: from the key on
{{in the month}} AND (project > unhex(substring('{{key}}', 37))
  OR project = unhex(substring('{{key}}', 37)) AND uuid >= toUUID(substring('{{key}}', 1, 36)))
-- name: in the range
{{from the key on}} AND ('{{end}}' = '' OR project < unhex(substring('{{end}}', 37))
  OR project = unhex(substring('{{end}}', 37)) AND uuid < toUUIDOrZero(substring('{{end}}', 1, 36)))

-- name: end of the range
SELECT concat(toString(uuid), hex(project)) AS end_key
FROM (SELECT project, uuid FROM tallyman.events_v2 WHERE {{from the key on}} ORDER BY project, uuid LIMIT 1 OFFSET 500000)
{{reading}}

-- FINAL leaves out tombstones, which must still hide an original that arrives late.
-- name: copy
INSERT INTO tallyman.events_v2_next ({{columns}}, inserted_at) SETTINGS insert_allow_materialized_columns = 1
SELECT *, 0 FROM (
  SELECT {{columns}} FROM tallyman.events_v2 FINAL WHERE {{in the range}}
  UNION ALL
  SELECT {{columns}} FROM tallyman.events_v2 PREWHERE is_deleted = 1 WHERE {{in the range}})
{{copying}}

-- name: days of the month
WITH (SELECT sum(total_bytes) / sum(total_rows) FROM system.tables
  WHERE database = 'tallyman' AND name = 'events_v2_next') AS row_bytes
SELECT toUInt32(_partition_id) AS day, toUInt64(count() * row_bytes) AS bytes
FROM tallyman.events_v2_next WHERE {{in the month}} GROUP BY _partition_id
{{reading}}

-- name: merge the day
OPTIMIZE TABLE tallyman.events_v2_next PARTITION {{day}} FINAL SETTINGS optimize_skip_merged_partitions = 1

-- name: copied rows
SELECT count() AS n FROM (SELECT 1 FROM tallyman.events_v2_next WHERE {{in the month}} AND inserted_at = 0 LIMIT 1)
{{reading}}

-- name: empty the month
SELECT count() AS days, arrayStringConcat(groupArray(concat('DROP PARTITION ', day)), ', ') AS statement
FROM (SELECT _partition_id AS day FROM tallyman.events_v2_next WHERE {{in the month}} GROUP BY day)
{{reading}}

-- The checksum covers every column of the current events, and the revision of each deleted one. No merge changes
-- it. One statement reads both tables, so it sees them at nearly the same moment.
-- name: comparison
SELECT uniqExact(checksum) AS checksums
FROM (
  SELECT sum(hash) AS checksum
  FROM (
    SELECT {{event hash}} FROM tallyman.events_v2 FINAL PREWHERE {{rows}}
    UNION ALL
    SELECT {{tombstone hash}} FROM tallyman.events_v2 {{tombstones}})
  UNION ALL
  SELECT sum(hash) AS checksum
  FROM (
    SELECT {{event hash}} FROM tallyman.events_v2_next FINAL PREWHERE {{rows}}
    UNION ALL
    SELECT {{tombstone hash}} FROM tallyman.events_v2_next {{tombstones}}))
{{copying}}
-- name: event hash
cityHash64(formatRow('RowBinary', {{columns}})) AS hash
-- name: tombstone hash
cityHash64(project, uuid, max(revision)) AS hash
-- name: tombstones
WHERE is_deleted = 1 AND {{rows}} GROUP BY project, uuid

-- The counts show a partition that was dropped after its comparison. total_rows ignores row policies, and is read
-- last, because merges lower it.
-- name: last check
SELECT toUInt8((SELECT count() FROM tallyman.events_v2 FINAL) = (SELECT count() FROM tallyman.events_v2_next FINAL)) AS equal,
  toUInt8((SELECT count() FROM tallyman.events_v2 SETTINGS apply_deleted_mask = 0)
    < (SELECT sum(total_rows) FROM {{the old table}})) AS hidden
{{copying}}

-- ---- A table that is no longer needed ----

-- name: stored rows
SELECT sum(ifNull(total_rows, 1)) AS n FROM system.tables WHERE database = 'tallyman' AND name = '{{table}}'

-- Counts the events that events_v2 has in neither the same nor a later revision, and the rows that a row policy hides.
-- To save memory, only minutes whose checksums differ are searched. Reading the content also shows damage.
-- name: missing events
WITH minutes AS (
  SELECT minute FROM (
    SELECT {{minute}} AS minute, {{content}} AS hash, 1 AS own FROM tallyman.{{table}}
    UNION ALL
    SELECT {{minute}} AS minute, {{content}} AS hash, 0 AS own FROM tallyman.events_v2)
  GROUP BY minute HAVING max(own) = 1 AND sumIf(hash, own = 1) != sumIf(hash, own = 0)),
doubtful AS (
  SELECT project, uuid, revision FROM tallyman.{{table}} FINAL WHERE is_deleted = 0 AND {{minute}} IN (SELECT * FROM minutes))
SELECT count() - least(0,
  (SELECT count() FROM tallyman.{{table}} SETTINGS apply_deleted_mask = 0) - ({{stored rows}})) AS missing
FROM (
  SELECT 1 FROM (
    SELECT *, 0 AS present FROM doubtful
    UNION ALL
    SELECT project, uuid, revision, 1 AS present FROM tallyman.events_v2 WHERE uuid IN (SELECT uuid FROM doubtful))
  GROUP BY project, uuid HAVING max((revision, present)).2 = 0)
{{copying}}
-- name: minute
intDiv(toUnixTimestamp64Milli(received_at), 60000)
-- name: content
cityHash64(formatRow('RowBinary', {{view columns}}))
