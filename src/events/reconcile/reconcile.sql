-- The statements of the reconciliation, for ClickHouse and for SQLite. Those for SQLite have parameters such as ?1.
-- Days are counted from 1970. docs/internals/reconciliation.md explains the design.

-- ---- ClickHouse: which days have changed ----

-- name: the table
system.tables WHERE database = 'tallyman' AND name = 'events_v2'

-- name: probe
SELECT uptime() AS up_s, toUnixTimestamp(now()) - up_s AS started_s,
  countIf(partition_key IN ('toYYYYMMDD(received_at)', 'toYYYYMM(received_at)')) AS partitioned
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

-- ---- SQLite: which days have changed ----

-- Each day with the checksum of its parts when it was last compared, or -1 to compare it anyway. ?1 asks for all days.
-- name: known days
SELECT day, min(parts)
FROM (SELECT day, iif(?1, -1, parts) AS parts FROM compared_days
  UNION ALL SELECT day, -1 FROM delivered_days WHERE changed > 0 AND {{is live}})
GROUP BY day

-- A persons_target of 0 makes the sender of persons send all of them again.
-- name: end the pass
REPLACE INTO meta(name, value)
SELECT name, 0 FROM meta WHERE name = 'persons_target' AND ?3
UNION ALL VALUES('clickhouse_started', ?1), ('direct_deletion', ?2)

-- ---- SQLite: the counts ----

-- The ?2 projects after ?1.
-- name: page of projects
(SELECT project, min(first_id) AS first_id, max(last_id) AS last_id FROM delivered_days
  WHERE project > ?1 AND {{is live}} AND project IN (SELECT id FROM projects) GROUP BY project ORDER BY project LIMIT ?2)

-- name: ID ranges
SELECT project, printf('(%Q,%d,%d)', name, first_id, last_id)
FROM {{page of projects}} JOIN projects ON id = project ORDER BY project

-- name: expected
SELECT dense_rank() OVER (ORDER BY p.project) - 1, p.project, day, events, revisions, oldest_day, changed,
  lost_through > 0, d.first_id
FROM {{page of projects}} p LEFT JOIN delivered_days d ON d.project = p.project AND day >= ?3 AND day < ?3 + ?4

-- ClickHouse may have these events or not. One that was deleted while queued is counted with its tombstone.
-- name: undelivered IDs
WITH p AS {{page of projects}}
SELECT 0, 0
UNION ALL SELECT 0, id FROM p CROSS JOIN delivery_ready USING (project) WHERE id <= last_id
UNION ALL SELECT 0, event_id FROM p CROSS JOIN delivery_quarantine USING (project) WHERE event_id <= last_id
UNION ALL SELECT 0, event_id FROM mutation_outbox CROSS JOIN mutation_audit USING (revision)
  WHERE kind = 'deletion' AND received_ms IS NOT NULL
LIMIT ?3

-- A restored database has no record of the events after its backup.
-- name: conditions of gaps
SELECT 0, '1'
UNION ALL SELECT 0, printf('event_id < %d OR event_id >= %d', substr(name, 5), value) FROM meta WHERE name GLOB 'gap_*'

-- ?3 is the surplus of events, and ?4 the number of changes that the comparison covers.
-- name: save the comparison
UPDATE delivered_days AS d
SET changed = changed - ?4, missing = max(missing - max(?3, 0), 0),
  suspect = iif(?5 AND (?3 >= 0 OR NOT {{has expired}}), 2, suspect)
WHERE project = ?1 AND day = ?2

-- name: save a loss
UPDATE delivered_days AS d SET missing = missing + ?3, lost_through = last_id
WHERE project = ?1 AND day = ?2 AND NOT {{has expired}}

-- name: save a removal
UPDATE delivered_days AS d SET removed = removed + ?3, removed_ms = unixepoch() * 1000, removed_through = last_id
WHERE project = ?1 AND day = ?2 AND NOT {{has expired}}

-- ---- ClickHouse: the counts ----

-- An event's retries, corrections and tombstone have its ID, so they count once without FINAL.
-- `revisions` is a checksum of each event's newest revision.
-- name: count
WITH [{{projects}}] AS ranges,
  toUInt32(indexOf(ranges.1, project)) AS slot,
  and(event_id BETWEEN (ranges.2)[slot] AND (ranges.3)[slot], event_id NOT IN ({{undelivered}}), {{outside gaps}}) AS counted
SELECT slot, toUInt16(toDate(received_at)) AS day, groupBitmapIf(event_id, counted) AS events,
  minIf(event_id, counted) AS first_id, maxIf(event_id, counted) AS last_id,
  arraySum(newest -> toUInt32(newest),
    maxMapIf([event_id], [revision], revision BETWEEN 1 AND {{last revision}}).2) AS revisions
FROM tallyman.events_v2
WHERE toDate(received_at) IN ({{days}}) AND slot != 0
GROUP BY slot, day
{{reading}}

-- ---- ClickHouse: what the operator has deleted ----

-- The mutation's number orders those of one second.
-- name: direct deletions
SELECT max(toUInt64(create_time) * 1000000 + toUInt64OrZero(extract(mutation_id, '[0-9]+')) % 1000000) AS latest,
  countIf(NOT is_done) AS running
FROM system.mutations
WHERE database = 'tallyman' AND table = 'events_v2' AND position(command, '{{own mutation}}') = 0
  AND match(command, 'DELETE |_row_exists|MATERIALIZE TTL')

-- Without the right to read system.mutations, any mutation counts. Its number is the fifth field of a part's name.
-- name: mutated parts
WITH splitByChar('_', part) AS fields, toUInt64OrZero(fields[5]) AS mutation
SELECT max(mutation) AS latest, toUInt8(min(greatest(mutation, toUInt64OrZero(fields[2]))) < latest) AS running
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

-- name: project with suspect mutations
SELECT project, printf('project = %Q', name)
FROM delivered_days JOIN projects ON id = project WHERE suspect > 0 AND suspect = 2 AND {{is live}} LIMIT 1

-- name: applied mutations
SELECT revision, hex(uuid) || revision FROM mutation_audit a
WHERE project = ?1 AND revision > ?2 AND state = 'applied' AND {{is newest}}
ORDER BY revision LIMIT ?3

-- name: wanted revisions
(SELECT toUUID(UUIDNumToString(toFixedString(unhex(left(item, 32)), 16))) AS uuid, toUInt64(substring(item, 33)) AS wanted
  FROM (SELECT arrayJoin(splitByChar(',', '{{page}}')) AS item))

-- An event has a copy for each receipt time and shard. It is outdated if a copy that is not deleted lacks the revision.
-- name: find revisions
SELECT groupArrayIf(wanted, copies = 0) AS absent, groupArrayIf(wanted, outdated_copies != 0) AS outdated,
  groupArrayIf(wanted, copies != 0 AND outdated_copies = 0) AS current
FROM (
  SELECT wanted, countIf(stored) AS copies, countIf(stored AND NOT deleted AND newest < wanted) AS outdated_copies
  FROM {{wanted revisions}} AS w
  LEFT ALL JOIN (
    SELECT uuid, {{shard}} AS shard, count() != 0 AS stored, max(revision) AS newest, argMax(is_deleted, revision) AS deleted
    FROM tallyman.events_v2 WHERE {{rows}} AND uuid IN (SELECT uuid FROM {{wanted revisions}})
    GROUP BY uuid, received_at, shard) AS e USING (uuid)
  GROUP BY wanted)
{{reading}}

-- ?1 is the result of `find revisions`. An absent event has expired or was removed, unless its day lacks events.
-- The ID ranges of two days overlap if the clock was set back.
-- name: lost revisions
SELECT value FROM json_each(?1, '$.outdated')
UNION ALL
SELECT value FROM json_each(?1, '$.absent') CROSS JOIN mutation_audit m ON m.revision = value
WHERE EXISTS(SELECT 1 FROM delivered_days d WHERE d.project = m.project AND lost_through > 0 AND missing > 0
  AND m.event_id BETWEEN first_id AND lost_through AND m.event_id > max(removed_through, accepted_through))
  AND NOT EXISTS(SELECT 1 FROM delivered_days d WHERE d.project = m.project AND day > 0
    AND m.event_id BETWEEN first_id AND last_id AND {{has expired}})

-- The error -3 is MUTATION_ERROR_LOST.
-- name: mark lost corrections
UPDATE mutation_audit SET error_code = iif(error_code IS NULL, -3, NULL)
WHERE kind = 'correction' AND (error_code IS NULL AND revision IN ({{lost revisions}})
  OR error_code IS NOT NULL AND revision IN (SELECT value FROM json_each(?1, '$.current')))

-- Only a project that has erased a user needs the second stage.
-- name: end a stage
UPDATE delivered_days SET suspect = (?2 - 1) * EXISTS(SELECT 1 FROM {{erased}}) WHERE project = ?1 AND suspect = ?2

-- ---- Erased users who have returned ----

-- The kinds 2 and 3 are an ID's erasure, and its physical erasure. After a restore, the table also has those of later
-- projects with the same name, which say nothing about this project's users.
-- name: erased
suppressions WHERE (project_name, created_ms) = (SELECT name, created_ms FROM projects WHERE id = ?1) AND kind >= 2

-- A physical erasure removes the rows that tombstones hide, so those must have been sent again.
-- name: project with suspect erasures
SELECT project, printf('project = %Q AND toDate(received_at) BETWEEN toDate(%d) AND toDate(%d)', name, min(day), max(day))
FROM delivered_days JOIN projects ON id = project
WHERE suspect > 0 AND {{is live}}
  AND project NOT IN (SELECT project FROM user_erasures WHERE finished_ms = 0)
  AND project NOT IN (SELECT project FROM mutation_outbox CROSS JOIN mutation_audit USING (revision, project)
    WHERE applied_ms IS NOT NULL)
GROUP BY project LIMIT 1

-- Each hash with two times: until when its events were erased, and until when physically. An ID keeps the kind 3
-- when it is erased again, so the project's latest physical erasure limits the second time.
-- name: erased IDs
SELECT row_number() OVER (ORDER BY hash), printf('%s%013d%d', hex(hash), until_ms,
  (kind = 3) * ifnull((SELECT max(max(requested_ms, finished_ms)) FROM user_erasures WHERE project = ?1 AND physical), until_ms))
FROM {{erased}} ORDER BY hash LIMIT ?3 OFFSET ?2

-- A user has returned if an event from before the erasure is visible or, after a physical erasure, is only hidden.
-- name: find erased users
WITH splitByChar(',', '{{page}}') AS items,
  items[indexOf(arrayMap(text -> left(text, 32), items), hash)] AS item
SELECT groupUniqArray(hash) AS hashes
FROM (
  SELECT uuid, revision, toUnixTimestamp64Milli(ifNull(corrected_at, received_at)) AS ms,
    hex(substring(SHA256(concat(project, char(0), distinct_id)), 1, 16)) AS hash
  FROM tallyman.events_v2
  WHERE {{rows}} AND is_deleted = 0 AND hash IN (SELECT left(arrayJoin(splitByChar(',', '{{page}}')), 32))) AS e
LEFT ANY JOIN (
  SELECT uuid, max(revision) AS newest, max(is_deleted) AS deleted
  FROM tallyman.events_v2 WHERE {{rows}} AND revision > 0 GROUP BY uuid) AS r USING (uuid)
WHERE ms <= toInt64OrZero(substring(item, 33, 13)) AND if(deleted, ms <= toInt64OrZero(substring(item, 46)), revision >= newest)
{{reading}}

-- name: returned IDs
SELECT DISTINCT hash FROM {{erased}} AND hex(hash) IN (SELECT value FROM json_each(?2, '$.hashes'))

-- A subject of zeros marks an erasure that searches for hashes (user_erasure.h).
-- name: add an erasure
INSERT INTO user_erasures(project, subject, whole, physical, actor, reason, requested_ms)
SELECT ?1, zeroblob(16), 0, max(kind) = 3, 'restore', 'repeated, because ClickHouse had the user again', max(until_ms)
FROM {{erased}} AND hash = ?2
-- name: add its ID
INSERT INTO user_erasure_ids VALUES(NULL, ?1, last_insert_rowid(), ?2, lower(hex(?2)), 0, 0)

-- ---- Lost events that have returned after they were accepted again ----

-- name: rows of a lost day
SELECT 0, printf('project = %Q AND toDate(received_at) = toDate(%d) AND event_id BETWEEN %d AND %d',
  name, day, first_id, lost_through)
FROM delivered_days JOIN projects ON id = project WHERE project = ?1 AND day = ?2

-- name: find replaced events
SELECT concat($sql${{rows}} AND notEmpty('{{own mutation}}') AND revision = 0 AND event_id IN $sql$,
  toString(groupArray(10000)(first_id))) AS condition
FROM (
  SELECT minIf(event_id, {{rows}} AND revision = 0) AS first_id
  FROM tallyman.events_v2
  WHERE toDate(received_at) >= toDate({{day}})
    AND (project, uuid) GLOBAL IN (SELECT project, uuid FROM tallyman.events_v2 WHERE {{rows}})
  GROUP BY uuid HAVING first_id != 0 AND max(event_id) > first_id)
HAVING count() > 0
{{reading}}, max_bytes_before_external_group_by = 200000000

-- ---- Deleted projects that have returned ----

-- Rows may be deleted again only if this server has seen them gone, since its own latest restore.
-- name: was purged
(purged_below > 0 AND max(purged_below, ifnull((SELECT value FROM meta WHERE name = 'purged_' || project), 0)) >= {{restored}})
-- name: is watched
project > ?1 AND finished_ms >= ?2 * 86400000 AND purged_below >= 0

-- An event ID above those of the deleted project `d`. A later project of the same name has no lower one, whatever the clock says.
-- A deletion from before the upgrade has not recorded it.
-- name: end of its IDs
iif(purged_below > 0, purged_below, (
  SELECT min(id) FROM (SELECT value AS id FROM meta WHERE name = 'next_event_id'
    UNION ALL SELECT min(id) FROM delivery_ready WHERE {{of the later project}}
    UNION ALL SELECT min(event_id) FROM delivery_quarantine WHERE {{of the later project}}
    UNION ALL SELECT min(first_id) FROM delivered_days WHERE {{of the later project}} AND day > 0 AND events > 0)))
-- name: of the later project
project = (SELECT id FROM projects WHERE name = d.name)

-- name: deleted projects
SELECT project, printf('(%Q,%d,%d,%d)', name, project, finished_ms, {{end of its IDs}})
FROM project_deletions d WHERE {{is watched}} ORDER BY project LIMIT 500

-- name: with the deletion
WITH [{{page}}] AS deletions, deletions[indexOf(deletions.1, project)] AS deletion,
  deletion.3 AS finished_ms, deletion.4 AS purged_below
SELECT DISTINCT deletion.2 AS id
-- name: events of deleted projects
({{with the deletion}} FROM tallyman.events_v2
WHERE project IN (SELECT arrayJoin([{{page}}]).1) AND toDate(received_at) >= toDate({{day}})
  AND toUnixTimestamp64Milli(received_at) < finished_ms AND event_id > 0 AND event_id < purged_below
{{reading}})
-- A person's version is a time in microseconds.
-- name: persons of deleted projects
({{with the deletion}} FROM tallyman.person_ids_v1
WHERE project IN (SELECT arrayJoin([{{page}}]).1) AND version < finished_ms * 1000
{{reading}})

-- ?4 lists the projects up to ?3 that have rows. Only a search of all days shows that the others have none.
-- name: has rows
project IN (SELECT value FROM json_each(?4))
-- name: is seen gone
?2 = 0 AND NOT {{has rows}} AND NOT {{was purged}}
-- name: mark deleted projects
UPDATE project_deletions AS d SET returned = {{was purged}}, purged_below = {{end of its IDs}}
WHERE {{is watched}} AND project <= ?3 AND ({{has rows}} AND {{was purged}} OR {{is seen gone}})
-- name: mark those from before a restore
REPLACE INTO meta SELECT 'purged_' || project, {{restored}} FROM project_deletions
WHERE {{is watched}} AND project <= ?3 AND {{is seen gone}}

-- name: returned project
SELECT project, printf('project = %Q', name) FROM project_deletions WHERE returned AND {{was purged}} LIMIT 1

-- name: rows of a deleted project
SELECT 0, iif(?2, printf('version < %d', finished_ms * 1000),
  printf('toUnixTimestamp64Milli(received_at) < %d AND event_id > 0 AND event_id < %d', finished_ms, purged_below))
FROM project_deletions WHERE project = ?1 AND {{was purged}}
