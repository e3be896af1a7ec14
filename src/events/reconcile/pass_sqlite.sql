-- The check's statements for SQLite. Days are counted from 1970. reconcile.c explains a pass.
--
-- delivered_days has a row for each project and day of receipt:
--   events, revisions    the number of events that ClickHouse should have, and the sum of their newest revisions
--   first_id, last_id    the range of their IDs; day 0 has only the range from before release 0.4.0
--   changed              how often the row was added to since it was last compared
--   missing              events that were lost and have not returned; their IDs are at most lost_through
--   removed              events that the operator deleted in ClickHouse; their IDs are at most removed_through
--   accepted_through     the last ID when the operator gave up a loss
--   resent               a lost event was accepted again, under a new ID
--   copies               second copies and events of undone imports that the server is deleting, whose absence is no loss
--   suspect              the day's state

-- ---- The states of a day. A test for `suspect > {{checked}}` lets SQLite use a partial index. ----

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

-- For struct position.
-- name: position
SELECT (SELECT value FROM meta WHERE name = 'clickhouse_started'),
  (SELECT value FROM meta WHERE name = 'direct_deletion'),
  (SELECT value FROM meta WHERE name = 'compared_table'),
  EXISTS(SELECT 1 FROM {{resent deletions}} AND state = 'pending'),
  EXISTS(SELECT 1 FROM delivered_days WHERE suspect > {{checked}} AND suspect = {{needs review}})

-- A persons_target of 0 has all persons sent again. adopted_location tells a restore where the requests were made.
-- name: save the position
REPLACE INTO meta(name, value)
SELECT name, 0 FROM meta WHERE name = 'persons_target' AND :may_lack_persons
UNION ALL SELECT 'adopted_location', :table WHERE :adopted
UNION ALL VALUES('clickhouse_started', :started_s), ('direct_deletion', :deletion), ('compared_table', :table)

-- Back from another table, the events that are still missing are those that were delivered there.
-- name: extend open losses
UPDATE delivered_days SET lost_through = last_id WHERE lost_through > 0 AND missing > 0

-- Each day with the checksum of its parts when it was last compared, or -1 to compare it anyway.
-- name: known days
SELECT day, min(parts)
FROM (SELECT day, iif(:all, -1, parts) AS parts FROM compared_days
  UNION ALL SELECT day, -1 FROM delivered_days WHERE changed + copies > 0 AND {{is live}})
GROUP BY day

-- ---- The counts ----

-- name: page of projects
(SELECT project, min(first_id) AS first_id, max(last_id) AS last_id FROM delivered_days
  WHERE project > :after AND {{is live}} AND project IN (SELECT id FROM projects)
  GROUP BY project ORDER BY project LIMIT :projects)

-- name: ID ranges
SELECT id, name, first_id, last_id FROM {{page of projects}} JOIN projects ON id = project ORDER BY project

-- name: expected
SELECT dense_rank() OVER (ORDER BY p.project) - 1, p.project, day, events, revisions, oldest_day, changed,
  min(d.first_id, d.last_id), missing, resent, copies > 0, {{has expired}}, {{awaits an undo}}
FROM {{page of projects}} p
  LEFT JOIN delivered_days d ON d.project = p.project AND day >= :first_day AND day < :first_day + :days

-- ClickHouse may have these events or not. One that was deleted while queued is counted with its tombstone.
-- name: undelivered IDs
WITH p AS {{page of projects}}
SELECT 0
UNION ALL SELECT id FROM p CROSS JOIN delivery_ready USING (project) WHERE id <= last_id
UNION ALL SELECT event_id FROM p CROSS JOIN delivery_quarantine USING (project) WHERE event_id <= last_id
UNION ALL SELECT event_id FROM mutation_outbox CROSS JOIN mutation_audit USING (revision)
  WHERE kind = 'deletion' AND received_ms IS NOT NULL
LIMIT :limit

-- The highest event ID that an earlier pass is known to have covered.
-- name: last compared ID
SELECT ifnull(max(iif(changed = 0, last_id, first_id)), 0)
FROM delivered_days JOIN compared_days USING (day) WHERE events > 0 AND parts != 0 AND first_id <= last_id

-- No row if the project is gone.
-- name: copies being deleted
SELECT copies, {{awaits an undo}}
FROM (SELECT id AS project, :day AS day FROM projects WHERE id = :project) d LEFT JOIN delivered_days USING (project, day)

-- :surplus is negative for a shortfall. A shortfall on a day that has expired makes nothing suspect.
-- name: save the comparison
UPDATE delivered_days AS d
SET changed = changed - :changes_seen, missing = max(missing - max(:surplus, 0), 0), copies = :copies_left,
  suspect = iif(:is_suspect AND (:surplus >= 0 OR NOT {{has expired}}), {{check mutations}}, suspect)
WHERE project = :project AND day = :day

-- name: save a loss
UPDATE delivered_days AS d SET missing = missing + :gone, lost_through = last_id
WHERE project = :project AND day = :day AND NOT {{has expired}}

-- Persons are not counted, so they are taken to be lost whenever events are.
-- name: send all persons again
UPDATE meta SET value = 0 WHERE name = 'persons_target'

-- name: save a removal
UPDATE delivered_days AS d SET removed = removed + :gone, removed_ms = unixepoch() * 1000, removed_through = last_id
WHERE project = :project AND day = :day AND NOT {{has expired}}

-- The lost IDs of the projects in which a lost event was accepted again.
-- name: resent ranges
SELECT id, name, min(first_id) AS first_id, max(lost_through) AS last_id
FROM delivered_days JOIN projects ON id = project
WHERE lost_through > 0 AND resent AND project > :after AND {{is live}} GROUP BY project ORDER BY project LIMIT 500

-- ---- The next project to search, with its days ----

-- name: any project
SELECT id, name, 0, 65535 FROM (SELECT id AS project, * FROM projects) WHERE id > :after AND {{is live}} ORDER BY id LIMIT 1

-- name: suspect days
SELECT id, name, min(day), max(day) FROM delivered_days JOIN projects ON id = project
WHERE suspect > {{checked}} AND project > :after AND {{is live}}

-- name: project with suspect mutations
{{suspect days}} AND suspect = {{check mutations}} GROUP BY project ORDER BY project LIMIT 1

-- A physical erasure removes the rows that tombstones hide, so those must have been sent again. A row of an undone
-- import can have the UUID of another user's event.
-- name: project with suspect erasures
{{suspect days}} AND suspect = {{check erasures}}
  AND project NOT IN (SELECT project FROM user_erasures WHERE finished_ms = 0 AND step <> {{awaiting replaced parts}})
  AND project NOT IN (SELECT project FROM {{resent deletions}})
  AND project NOT IN (SELECT project FROM imports WHERE {{is being undone}})
GROUP BY project ORDER BY project LIMIT 1

-- name: end the check of mutations
UPDATE delivered_days SET suspect = iif(EXISTS(SELECT 1 FROM {{erased}}), {{check erasures}}, {{checked}})
WHERE project = :project AND suspect = {{check mutations}}

-- name: end the check of erasures
UPDATE delivered_days SET suspect = iif(:uncertain_events, {{needs review}}, {{checked}})
WHERE project = :project AND suspect = {{check erasures}}

-- name: reopen reviews
UPDATE delivered_days SET suspect = {{check erasures}} WHERE suspect > {{checked}} AND suspect = {{needs review}}

-- name: unchecked days
SELECT count(*), sum(suspect = {{needs review}}) FROM delivered_days WHERE suspect > {{checked}} AND {{is live}}

-- ---- Lost deletions and corrections, a page at a time ----

-- name: newest mutations
SELECT revision, hex(uuid) AS uuid FROM mutation_audit a WHERE project = :project AND revision > :after AND {{is newest}}
-- name: applied mutations
{{newest mutations}} AND state = 'applied' ORDER BY revision LIMIT :limit
-- name: deletions
{{newest mutations}} AND kind = 'deletion' ORDER BY revision LIMIT :limit

-- :found is the row that `find revisions` has returned from ClickHouse for the page, as JSON.

-- An absent event has expired or was removed, unless its day lacks events. The ID ranges of two days overlap if the
-- clock was set back.
-- name: lost revisions
SELECT value FROM json_each(:found, '$.outdated')
UNION ALL
SELECT value FROM json_each(:found, '$.absent') CROSS JOIN mutation_audit m ON m.revision = value
WHERE EXISTS(SELECT 1 FROM delivered_days d WHERE d.project = :project AND lost_through > 0 AND missing > 0
  AND m.event_id BETWEEN first_id AND lost_through AND m.event_id > max(removed_through, accepted_through))
  AND NOT EXISTS(SELECT 1 FROM delivered_days d WHERE d.project = :project AND day > 0
    AND m.event_id BETWEEN first_id AND last_id AND {{has expired}})

-- The error -3 is MUTATION_ERROR_LOST.
-- name: mark lost corrections
UPDATE mutation_audit SET error_code = iif(error_code IS NULL, -3, NULL)
WHERE kind = 'correction' AND (error_code IS NULL AND revision IN ({{lost revisions}})
  OR error_code IS NOT NULL AND revision IN (SELECT value FROM json_each(:found, '$.current')))

-- name: count waiting deletions
SELECT json_array_length(:found, '$.outdated') + count(*)
FROM mutation_outbox WHERE project = :project AND revision IN (SELECT value FROM json_each(:found, '$.absent'))

-- ---- Erased users who have returned ----

-- After a restore, the table also has the erasures of later projects with the same name, which say nothing about this
-- project's users.
-- name: is of the project
(project_name, created_ms) = (SELECT name, created_ms FROM projects WHERE id = :project) AND kind >= {{erased ID}}
-- name: erased
suppressions WHERE {{is of the project}}

-- An erasure covers the event IDs below suppressions.revision, and the corrections below below_revision.
-- A physical erasure has removed the rows under all the project's tombstones up to its revision.
-- name: erased IDs
SELECT row_number() OVER (ORDER BY hash) AS position, hex(hash) AS hash, revision AS below_id, below_revision, until_ms,
  iif(kind = {{physically erased ID}},
    (SELECT ifnull(max(revision), 0) FROM user_erasures WHERE project = :project AND physical), 0) AS purged_revision
FROM {{erased}} ORDER BY position LIMIT :limit OFFSET :after

-- A row that a later mutation has replaced is no evidence. :newest_found is its newest revision in ClickHouse.
-- name: is outdated
SELECT EXISTS(SELECT 1 FROM mutation_audit INDEXED BY mutation_heads
  WHERE project = :project AND uuid = :uuid AND revision > :newest_found AND state <> 'cancelled')

-- :hash is that of an ID. A subject of zeros marks an erasure that searches for hashes (user_erasure.h).
-- An ID that an erasure is already working on gets no second one.
-- name: add an erasure
INSERT INTO user_erasures(project, subject, whole, physical, actor, reason, requested_ms, step)
SELECT :project, zeroblob(16), 0, kind = {{physically erased ID}}, 'restore', 'repeated, because ClickHouse had the user again',
  until_ms, :first_step
FROM {{erased}} AND hash = :hash
  AND NOT EXISTS(SELECT 1 FROM user_erasure_ids WHERE project = :project AND hash = :hash)
-- name: add its ID
INSERT INTO user_erasure_ids(project, erasure, hash, distinct_id, root, search)
SELECT :project, last_insert_rowid(), :hash, lower(hex(:hash)), 0, 1 WHERE changes() > 0

-- The operator says that the event :first_kept_id came after the erasure.
-- name: keep the user's events
UPDATE suppressions SET revision = iif(revision = 0, :first_kept_id, revision), below_revision = max(below_revision, 1)
WHERE {{is of the project}} AND hash = :hash

-- name: deleted persons
SELECT id, hex(hash) AS hash FROM person_ids
WHERE project = :project AND id > :after AND deleted_us > 0 AND person = 0 ORDER BY id LIMIT :limit

-- ---- Deleted projects that have returned. :location is the hash of ClickHouse's location. ----

-- purged_below is the end of the project's event IDs, or one of these two values.
-- An earlier release did not record the end.
-- name: end unknown
0
-- The events were abandoned or recovered on purpose, and are never deleted again.
-- name: kept on purpose
-1
-- name: end is known
purged_below > 0

-- name: end of time
1 << 50
-- name: above all IDs
1 << 62

-- {{restored}} is the time of the latest restore in microseconds, or 0. A restore also moves the event IDs up to it.
-- name: deleted since the restore
purged_below >= {{restored}}
-- The stored sum only serves to notice that either has changed.
-- name: restore and location
{{restored}} + :location

-- Whether the project's rows may be deleted again without a question. They may have been recovered on purpose after the
-- backup was made, so a restored server must first have seen them gone at this location, or have the operator's decision.
-- name: is certain
({{end is known}} AND ({{deleted since the restore}}
  OR EXISTS(SELECT 1 FROM meta WHERE meta.name = 'purged_' || project AND value = {{restore and location}})))

-- The range of a project from before release 0.4.0 begins at 1, which says nothing.
-- name: first ID of the later project
(SELECT nullif(min(first_id), 1) FROM delivered_days WHERE project = (SELECT id FROM projects WHERE name = d.name))

-- Those that can have rows from :first_day on.
-- name: deleted projects
SELECT project AS id, name, ifnull(finished_ms, {{end of time}}) AS finished_ms, {{end is known}} AS bounded,
  coalesce(nullif(purged_below, {{end unknown}}), iif(finished_ms, {{first ID of the later project}}, NULL),
    {{above all IDs}}) AS below_id
FROM project_deletions d
WHERE project > :after AND purged_below > {{kept on purpose}} AND ifnull(finished_ms >= :first_day * 86400000, :also_unfinished)
ORDER BY project LIMIT 500

-- :found is the list of the rows that the search has returned.
-- name: projects with rows
SELECT project, name, {{is certain}} OR finished_ms IS NULL, sum(value ->> 'events'), max(value ->> 'last_id')
FROM json_each(:found) CROSS JOIN project_deletions ON project = value ->> 'id' GROUP BY project

-- name: mark projects as seen gone
REPLACE INTO meta SELECT 'purged_' || project, {{restore and location}} FROM project_deletions
WHERE project > :after AND project <= :through AND {{end is known}} AND NOT {{is certain}}
  AND project NOT IN (SELECT value ->> 'id' FROM json_each(:found))

-- name: mark a project as returned
UPDATE project_deletions
SET returned = 1, purged_below = iif(purged_below = {{end unknown}}, :last_found_id + 1, purged_below)
WHERE project = :project

-- name: keep a project's events
UPDATE project_deletions SET purged_below = {{kept on purpose}} WHERE project = :project

-- name: returned project
SELECT project, name, purged_below, finished_ms FROM project_deletions WHERE returned AND {{is certain}} LIMIT 1
