-- The check's statements for ClickHouse. {{page}} is an array of rows from pass_sqlite.sql, with their column names.
-- Days are counted from 1970. docs/internals/reconciliation.md explains the design.

-- ---- Which days have changed ----

-- name: the table
system.tables WHERE database = 'tallyman' AND name = 'events_v2'

-- name: probe
SELECT uptime() AS up_s, toUnixTimestamp(now()) - up_s AS started_s,
  countIf(partition_key IN ('toYYYYMMDD(received_at)', 'toYYYYMM(received_at)')) AS partitioned,
  maxIf(toUInt32(cityHash64(uuid)), NOT match(engine, '^(Replicated|Shared)')) AS table_hash
FROM {{the table}}

-- A part's name begins with its day or its month.
-- name: listed parts
WITH splitByChar('_', part_name)[1] AS partition,
  toUInt16(YYYYMMDDToDate(toUInt32(rightPad(partition, 8, '01')))) AS first_day
SELECT first_day + arrayJoin(range(if(length(partition) = 8, 1, 31))) AS day,
  toUInt32(sum(cityHash64(part_name, rows))) AS parts
FROM (SELECT part_name, sum(rows_in_granule) AS rows FROM mergeTreeIndex('{{database}}', 'events_v2') GROUP BY part_name)
GROUP BY day
{{reading}}

-- name: scanned parts
SELECT toUInt16(toDate(received_at)) AS day, toUInt32(sum(cityHash64(_part))) AS parts
FROM tallyman.events_v2 GROUP BY day
{{reading}}

-- ---- The counts ----

-- An event's retries, corrections and tombstone have its ID, so they count once without FINAL.
-- `revisions` is a checksum of each event's newest revision. A restored database has no record of the IDs in a gap.
-- name: count
WITH {{page}} AS ranges,
  toUInt32(indexOf(ranges.name, project)) AS slot,
  event_id BETWEEN ranges.first_id[slot] AND ranges.last_id[slot]
    AND event_id NOT IN ({{undelivered}}) AND NOT (0{{or in a gap}}) AS counted
SELECT slot, toUInt16(toDate(received_at)) AS day, groupBitmapIf(event_id, counted) AS events,
  minIf(event_id, counted) AS first_id, maxIf(event_id, counted) AS last_id,
  minIf(event_id, counted AND is_deleted = 0) AS first_live_id,
  arraySum(newest -> toUInt32(newest),
    maxMapIf([event_id], [revision], revision BETWEEN 1 AND {{last revision}}).2) AS revisions
FROM tallyman.events_v2
WHERE toDate(received_at) IN ({{days}}) AND slot != 0
GROUP BY slot, day
{{reading}}

-- The first copies of lost events that have returned after they were accepted again.
-- name: was lost
revision = 0 AND event_id BETWEEN greatest(ranges.first_id[slot], 1) AND ranges.last_id[slot]
-- name: find replaced events
WITH {{page}} AS ranges, indexOf(ranges.name, project) AS slot
SELECT concat('revision = 0 AND hex(project) = ''', hex(project), ''' AND (event_id, uuid) IN ',
  toString(groupArray(3000)((lost_id, uuid)))) AS condition, least(count(), 3000) AS rows
FROM (
  SELECT project, uuid, minIf(event_id, {{was lost}}) AS lost_id
  FROM tallyman.events_v2
  WHERE (project, uuid) GLOBAL IN (SELECT project, uuid FROM tallyman.events_v2 WHERE {{was lost}})
  GROUP BY project, uuid HAVING lost_id != 0 AND max(event_id) > lost_id)
GROUP BY project LIMIT 20
{{reading}}, max_bytes_before_external_group_by = 200000000

-- ---- What the operator has deleted ----

-- name: what is left
SELECT toUInt16(toDate(min(received_at))) AS first_day, maxIf(event_id, event_id <= {{last compared ID}}) AS surviving_id
FROM tallyman.events_v2
{{reading}}

-- The mutation's number orders those of one second.
-- name: direct deletions
WITH position(command, '{{own mutation}}') = 0 AS direct
SELECT maxIf(toUInt64(create_time) * 1000000 + toUInt64OrZero(extract(mutation_id, '[0-9]+')) % 1000000, direct) AS latest,
  countIf(NOT is_done AND direct) AS running, countIf(NOT is_done) AS any_running
FROM system.mutations
WHERE database = 'tallyman' AND table = 'events_v2' AND match(command, 'DELETE |_row_exists|MATERIALIZE TTL')

-- Without the right to read system.mutations, any mutation counts. Its number is the fifth field of a part's name.
-- This does not work on a replicated table, which numbers each partition separately.
-- name: mutated parts
WITH splitByChar('_', part) AS fields, toUInt64OrZero(fields[2]) AS first_block, toUInt64OrZero(fields[5]) AS mutation
SELECT max(mutation) AS latest, toUInt8(min(greatest(mutation, first_block)) < latest) AS running
FROM (SELECT DISTINCT _part AS part FROM tallyman.events_v2)
{{reading}}

-- A rule that deletes rows covers the days before its interval. One without an interval covers all days, and one that
-- rounds the time down to a week or more is taken to round it to the month.
-- name: TTL
WITH extractGroups(rule, 'toInterval([A-Za-z]+)[(]([0-9]+)[)]') AS span,
  toInt64OrZero(span[2]) * transform(span[1], ['Hour', 'Day', 'Week', 'Month', 'Quarter', 'Year'],
    [1, 24, 168, 672, 2136, 8760], 0) DIV 24 AS days,
  greatest(toUInt32(now()) DIV 86400 + 1 - days + if(match(rule, 'toStartOf|toMonday'), 31, 0), 0) AS end_day
SELECT maxIf(end_day, position(rule, 'received_at') != 0) AS received_before,
  maxIf(end_day, position(rule, 'received_at') = 0) AS happened_before
FROM (
  SELECT arrayJoin(extractAll(extract(engine_full, ' TTL (.*?)(?: SETTINGS |$)'),
    '(?:[^,(]|[(](?:[^()]|[(](?:[^()]|[(][^()]*[)])*[)])*[)])+')) AS rule
  FROM {{the table}})
WHERE NOT match(rule, ' TO (DISK|VOLUME) | RECOMPRESS ')

-- ---- Lost deletions and corrections ----

-- name: wanted revisions
(SELECT toUUID(UUIDNumToString(toFixedString(unhex(mutation.uuid), 16))) AS uuid, mutation.revision AS wanted
  FROM (SELECT arrayJoin({{page}}) AS mutation))

-- An event has a copy for each receipt time and shard. It is outdated if a copy that is not deleted lacks the revision.
-- name: find revisions
SELECT groupArrayIf(wanted, copies = 0) AS absent, groupArrayIf(wanted, outdated_copies != 0) AS outdated,
  groupArrayIf(wanted, copies != 0 AND outdated_copies = 0) AS current
FROM (
  SELECT wanted, countIf(stored) AS copies, countIf(stored AND NOT deleted AND newest < wanted) AS outdated_copies
  FROM {{wanted revisions}} AS w
  LEFT ALL JOIN (
    SELECT uuid, {{shard}} AS shard, count() != 0 AS stored, max(revision) AS newest, argMax(is_deleted, revision) AS deleted
    FROM tallyman.events_v2 WHERE project = {{project}} AND uuid IN (SELECT uuid FROM {{wanted revisions}})
    GROUP BY uuid, received_at, shard) AS e USING (uuid)
  GROUP BY wanted)
{{reading}}

-- ---- Erased users who have returned ----

-- name: suspect rows
tallyman.events_v2 WHERE project = {{project}} AND toDate(received_at) BETWEEN toDate({{first day}}) AND toDate({{last day}})
-- name: erasures
(SELECT arrayJoin({{page}}) AS erased, erased.hash AS hash)

-- A user has returned if an event from before the erasure is visible or, after a physical erasure, is only hidden.
-- Rows without an event ID are the operator's own.
-- name: find erased users
SELECT lower(event.hash) AS hash, event.event_id AS event_id, event.uuid AS uuid, newest,
  toUInt8(deleted OR {{erasure is bounded}}) AS certain
FROM (
  SELECT uuid, event_id, revision, {{changed}} AS changed_ms, hex({{user's hash}}) AS hash
  FROM {{suspect rows}} AND is_deleted = 0 AND event_id > 0 AND hash IN (SELECT hash FROM {{erasures}})) AS event
INNER ALL JOIN {{erasures}} AS erasure ON erasure.hash = event.hash
LEFT ANY JOIN (
  SELECT uuid, max(revision) AS newest, max(is_deleted) AS deleted
  FROM {{suspect rows}} AND revision > 0 GROUP BY uuid) AS revised ON revised.uuid = event.uuid
WHERE if(deleted, newest <= erased.purged_revision, event.revision >= newest AND {{erasure covers}})
  AND (hash, event_id) > (replaceAll('{{after hash}}', '-', ''), {{after ID}})
ORDER BY hash, event_id LIMIT 1 BY hash, event_id LIMIT {{limit}}
{{reading}}

-- ---- What would be deleted in a table that is not adopted ----

-- name: count deleted persons
SELECT count() AS n FROM tallyman.person_ids_v1 FINAL
WHERE project = {{project}} AND is_deleted = 0 AND upper(replaceAll(toString(id_hash), '-', '')) IN (SELECT hash FROM {{erasures}})
{{reading}}

-- Here {{page}} is the condition of a retention or an undone import.
-- name: count selected events
SELECT count() AS n FROM tallyman.events_v2 WHERE {{page}}
{{reading}}

-- ---- Deleted projects that have returned ----

-- name: with the deletion
WITH {{page}} AS deletions, deletions[indexOf(deletions.name, project)] AS deletion
-- name: is deleted
project IN (SELECT arrayJoin(deletions.name))

-- name: events of deleted projects
({{with the deletion}}
SELECT deletion.id AS id, toUInt64(groupBitmap(event_id) - groupBitmapIf(event_id, is_deleted = 1)) AS events,
  max(event_id) AS last_id
FROM tallyman.events_v2
WHERE {{is deleted}} AND toDate(received_at) >= toDate({{first day}}) AND event_id > 0 AND event_id < deletion.below_id
  AND (deletion.bounded OR toUnixTimestamp64Milli(received_at) < deletion.finished_ms)
GROUP BY id
{{reading}})

-- A person's version is a time in microseconds.
-- name: persons of deleted projects
({{with the deletion}}
SELECT DISTINCT deletion.id AS id, 0 AS events, 0 AS last_id FROM tallyman.person_ids_v1
WHERE {{is deleted}} AND version < deletion.finished_ms * 1000
{{reading}})
