-- The check's statements for SQLite. Days are counted from 1970. docs/internals/reconciliation.md explains the design.

-- ---- The states of a day, in the column `suspect` ----

-- name: checked
0
-- name: check erasures
1
-- name: check mutations
2
-- name: needs review
3

-- ---- The position ----

-- name: is in use
SELECT 1 FROM delivered_days UNION ALL SELECT 1 FROM meta WHERE name = 'persons_target' UNION ALL SELECT 1 FROM project_deletions
LIMIT 1

-- name: resent deletions
mutation_outbox CROSS JOIN mutation_audit USING (revision, project) WHERE applied_ms IS NOT NULL

-- The columns are the fields of struct position.
-- name: position
SELECT (SELECT value FROM meta WHERE name = 'clickhouse_started'),
  (SELECT value FROM meta WHERE name = 'direct_deletion'),
  (SELECT value FROM meta WHERE name = 'compared_table'),
  EXISTS(SELECT 1 FROM {{resent deletions}} AND state = 'pending'),
  EXISTS(SELECT 1 FROM delivered_days WHERE suspect > {{checked}} AND suspect = {{needs review}})

-- ?4 says that ClickHouse may have gone back. A persons_target of 0 has all persons sent again. ?5 says that
-- the table is adopted.
-- name: save the position
REPLACE INTO meta(name, value)
SELECT name, 0 FROM meta WHERE name = 'persons_target' AND ?4
UNION ALL SELECT 'adopted_location', ?3 WHERE ?5
UNION ALL VALUES('clickhouse_started', ?1), ('direct_deletion', ?2), ('compared_table', ?3)

-- Back from another table, the events that are still missing are those that were delivered there.
-- name: extend open losses
UPDATE delivered_days SET lost_through = last_id WHERE lost_through > 0 AND missing > 0

-- Each day with the checksum of its parts when it was last compared, or -1 to compare it anyway. ?1 asks for all days.
-- name: known days
SELECT day, min(parts)
FROM (SELECT day, iif(?1, -1, parts) AS parts FROM compared_days
  UNION ALL SELECT day, -1 FROM delivered_days WHERE changed + copies > 0 AND {{is live}})
GROUP BY day

-- ---- The counts ----

-- The ?2 projects after ?1.
-- name: page of projects
(SELECT project, min(first_id) AS first_id, max(last_id) AS last_id FROM delivered_days
  WHERE project > ?1 AND {{is live}} AND project IN (SELECT id FROM projects) GROUP BY project ORDER BY project LIMIT ?2)

-- name: ID ranges
SELECT id, name, first_id, last_id FROM {{page of projects}} JOIN projects ON id = project ORDER BY project

-- The ?4 days from ?3 on.
-- name: expected
SELECT dense_rank() OVER (ORDER BY p.project) - 1, p.project, day, events, revisions, oldest_day, changed,
  min(d.first_id, d.last_id), missing, resent, copies > 0, {{has expired}}
FROM {{page of projects}} p LEFT JOIN delivered_days d ON d.project = p.project AND day >= ?3 AND day < ?3 + ?4

-- ClickHouse may have these events or not. One that was deleted while queued is counted with its tombstone.
-- name: undelivered IDs
WITH p AS {{page of projects}}
SELECT 0
UNION ALL SELECT id FROM p CROSS JOIN delivery_ready USING (project) WHERE id <= last_id
UNION ALL SELECT event_id FROM p CROSS JOIN delivery_quarantine USING (project) WHERE event_id <= last_id
UNION ALL SELECT event_id FROM mutation_outbox CROSS JOIN mutation_audit USING (revision)
  WHERE kind = 'deletion' AND received_ms IS NOT NULL
LIMIT ?3

-- The highest event ID that an earlier pass is known to have covered.
-- name: last compared ID
SELECT ifnull(max(iif(changed = 0, last_id, first_id)), 0)
FROM delivered_days JOIN compared_days USING (day) WHERE events > 0 AND parts != 0 AND first_id <= last_id

-- ?3 is the surplus of events, ?4 the number of changes that the comparison covers, ?5 whether the day is suspect,
-- and ?6 the number of second copies that have yet to go.
-- name: save the comparison
UPDATE delivered_days AS d
SET changed = changed - ?4, missing = max(missing - max(?3, 0), 0), copies = ?6,
  suspect = iif(?5 AND (?3 >= 0 OR NOT {{has expired}}), {{check mutations}}, suspect)
WHERE project = ?1 AND day = ?2

-- name: save a loss
UPDATE delivered_days AS d SET missing = missing + ?3, lost_through = last_id
WHERE project = ?1 AND day = ?2 AND NOT {{has expired}}

-- name: save a removal
UPDATE delivered_days AS d SET removed = removed + ?3, removed_ms = unixepoch() * 1000, removed_through = last_id
WHERE project = ?1 AND day = ?2 AND NOT {{has expired}}

-- The lost IDs of the projects after ?1 in which a lost event was accepted again.
-- name: resent ranges
SELECT id, name, min(first_id) AS first_id, max(lost_through) AS last_id
FROM delivered_days JOIN projects ON id = project
WHERE lost_through > 0 AND resent AND project > ?1 AND {{is live}} GROUP BY project ORDER BY project LIMIT 500

-- ---- The next project after ?1 to search, with its days ----

-- name: any project
SELECT id, name, 0, 65535 FROM (SELECT id AS project, * FROM projects) WHERE id > ?1 AND {{is live}} ORDER BY id LIMIT 1

-- name: suspect days
SELECT id, name, min(day), max(day) FROM delivered_days JOIN projects ON id = project
WHERE suspect > {{checked}} AND project > ?1 AND {{is live}}

-- name: project with suspect mutations
{{suspect days}} AND suspect = {{check mutations}} GROUP BY project ORDER BY project LIMIT 1

-- A physical erasure removes the rows that tombstones hide, so those must have been sent again.
-- name: project with suspect erasures
{{suspect days}} AND suspect = {{check erasures}}
  AND project NOT IN (SELECT project FROM user_erasures WHERE finished_ms = 0)
  AND project NOT IN (SELECT project FROM {{resent deletions}})
GROUP BY project ORDER BY project LIMIT 1

-- name: end the check of mutations
UPDATE delivered_days SET suspect = iif(EXISTS(SELECT 1 FROM {{erased}}), {{check erasures}}, {{checked}})
WHERE project = ?1 AND suspect = {{check mutations}}

-- ?2 is the number of uncertain events.
-- name: end the check of erasures
UPDATE delivered_days SET suspect = iif(?2, {{needs review}}, {{checked}}) WHERE project = ?1 AND suspect = {{check erasures}}

-- name: reopen reviews
UPDATE delivered_days SET suspect = {{check erasures}} WHERE suspect > {{checked}} AND suspect = {{needs review}}

-- name: unchecked days
SELECT count(*), sum(suspect = {{needs review}}) FROM delivered_days WHERE suspect > {{checked}} AND {{is live}}

-- ---- Lost deletions and corrections. A page has ?3 records of the project ?1, after ?2. ----

-- name: newest mutations
SELECT revision, hex(uuid) AS uuid FROM mutation_audit a WHERE project = ?1 AND revision > ?2 AND {{is newest}}
-- name: applied mutations
{{newest mutations}} AND state = 'applied' ORDER BY revision LIMIT ?3
-- name: deletions
{{newest mutations}} AND kind = 'deletion' ORDER BY revision LIMIT ?3

-- From here on, ?2 is the result of the page's search in ClickHouse.

-- An absent event has expired or was removed, unless its day lacks events. The ID ranges of two days overlap if the
-- clock was set back.
-- name: lost revisions
SELECT value FROM json_each(?2, '$.outdated')
UNION ALL
SELECT value FROM json_each(?2, '$.absent') CROSS JOIN mutation_audit m ON m.revision = value
WHERE EXISTS(SELECT 1 FROM delivered_days d WHERE d.project = ?1 AND lost_through > 0 AND missing > 0
  AND m.event_id BETWEEN first_id AND lost_through AND m.event_id > max(removed_through, accepted_through))
  AND NOT EXISTS(SELECT 1 FROM delivered_days d WHERE d.project = ?1 AND day > 0
    AND m.event_id BETWEEN first_id AND last_id AND {{has expired}})

-- The error -3 is MUTATION_ERROR_LOST.
-- name: mark lost corrections
UPDATE mutation_audit SET error_code = iif(error_code IS NULL, -3, NULL)
WHERE kind = 'correction' AND (error_code IS NULL AND revision IN ({{lost revisions}})
  OR error_code IS NOT NULL AND revision IN (SELECT value FROM json_each(?2, '$.current')))

-- name: count waiting deletions
SELECT json_array_length(?2, '$.outdated') + count(*)
FROM mutation_outbox WHERE project = ?1 AND revision IN (SELECT value FROM json_each(?2, '$.absent'))

-- ---- Erased users who have returned ----

-- After a restore, the table also has the erasures of later projects with the same name, which say nothing about this
-- project's users.
-- name: is of the project
(project_name, created_ms) = (SELECT name, created_ms FROM projects WHERE id = ?1) AND kind >= {{erased ID}}
-- name: erased
suppressions WHERE {{is of the project}}

-- A physical erasure has removed the rows under all the project's tombstones up to its revision.
-- name: erased IDs
SELECT row_number() OVER (ORDER BY hash) AS position, hex(hash) AS hash, revision AS below_id, below_revision, until_ms,
  iif(kind = {{physically erased ID}},
    (SELECT ifnull(max(revision), 0) FROM user_erasures WHERE project = ?1 AND physical), 0) AS purged_revision
FROM {{erased}} ORDER BY position LIMIT ?3 OFFSET ?2

-- A row that a later mutation has replaced is no evidence. ?2 is its UUID, and ?3 the newest revision in ClickHouse.
-- name: is outdated
SELECT EXISTS(SELECT 1 FROM mutation_audit INDEXED BY mutation_heads
  WHERE project = ?1 AND uuid = ?2 AND revision > ?3 AND state <> 'cancelled')

-- ?2 is the hash of an ID. A subject of zeros marks an erasure that searches for hashes (user_erasure.h). It begins
-- at the step ?3.
-- name: add an erasure
INSERT INTO user_erasures(project, subject, whole, physical, actor, reason, requested_ms, step)
SELECT ?1, zeroblob(16), 0, kind = {{physically erased ID}}, 'restore', 'repeated, because ClickHouse had the user again',
  until_ms, ?3
FROM {{erased}} AND hash = ?2 AND NOT EXISTS(SELECT 1 FROM user_erasure_ids WHERE project = ?1 AND hash = ?2)
-- name: add its ID
INSERT INTO user_erasure_ids(project, erasure, hash, distinct_id, root, search)
SELECT ?1, last_insert_rowid(), ?2, lower(hex(?2)), 0, 1 WHERE changes() > 0

-- The operator says that the event ?3 came after the erasure.
-- name: keep the user's events
UPDATE suppressions SET revision = iif(revision = 0, ?3, revision), below_revision = max(below_revision, 1)
WHERE {{is of the project}} AND hash = ?2

-- name: deleted persons
SELECT id, hex(hash) AS hash FROM person_ids
WHERE project = ?1 AND id > ?2 AND deleted_us > 0 AND person = 0 ORDER BY id LIMIT ?3

-- ---- Deleted projects that have returned. ?1 is the hash of ClickHouse's location. ----

-- purged_below is the end of the project's event IDs, 0 if an earlier release did not record it, and -1 if the events
-- were abandoned or recovered on purpose. They may have been recovered after a backup, so a restored server must first
-- see them gone at this location.
-- name: is certain
(purged_below > 0 AND (purged_below >= {{restored}}
  OR EXISTS(SELECT 1 FROM meta WHERE meta.name = 'purged_' || project AND value = {{restored}} + ?1)))

-- The range of a project from before release 0.4.0 begins at 1, which says nothing.
-- name: first ID of the later project
(SELECT nullif(min(first_id), 1) FROM delivered_days WHERE project = (SELECT id FROM projects WHERE name = d.name))

-- Those after ?2 that can have rows from the day ?3 on. ?4 adds those whose deletion has not finished.
-- name: deleted projects
SELECT project AS id, name, ifnull(finished_ms, 1 << 50) AS finished_ms, purged_below > 0 AS bounded,
  coalesce(nullif(purged_below, 0), iif(finished_ms, {{first ID of the later project}}, NULL), 1 << 62) AS below_id
FROM project_deletions d
WHERE project > ?2 AND purged_below >= 0 AND ifnull(finished_ms >= ?3 * 86400000, ?4) ORDER BY project LIMIT 500

-- ?2 is the list of the rows that the search has returned.
-- name: projects with rows
SELECT project, name, {{is certain}} OR finished_ms IS NULL, sum(value ->> 'events'), max(value ->> 'last_id')
FROM json_each(?2) CROSS JOIN project_deletions ON project = value ->> 'id' GROUP BY project

-- For the page from ?3, exclusive, to ?4.
-- name: mark projects as seen gone
REPLACE INTO meta SELECT 'purged_' || project, {{restored}} + ?1 FROM project_deletions
WHERE project > ?3 AND project <= ?4 AND purged_below > 0 AND NOT {{is certain}}
  AND project NOT IN (SELECT value ->> 'id' FROM json_each(?2))

-- ?3 is the last event ID that was found of the project ?2.
-- name: mark a project as returned
UPDATE project_deletions SET returned = 1, purged_below = iif(purged_below = 0, ?3 + 1, purged_below) WHERE project = ?2

-- name: keep a project's events
UPDATE project_deletions SET purged_below = -1 WHERE project = ?2

-- name: returned project
SELECT project, name, purged_below, finished_ms FROM project_deletions WHERE returned AND {{is certain}} LIMIT 1
