-- `i` is a row of imports, and `r` one of import_ranges.

-- name: day
86400000

-- ---- Recording ----

-- name: is open
token = :token AND finished = 0 AND step = 0 AND +project = :project

-- name: find the open import
SELECT max(id) FROM imports WHERE {{is open}}

-- name: begin
INSERT INTO imports(project, token, name, source, actor, started_ms)
VALUES(:project, :token, :name, :source, :actor, :now) RETURNING id

-- name: note changed persons
UPDATE imports SET changed_persons = 1 WHERE id = :import AND NOT changed_persons

-- name: extend the last range
UPDATE import_ranges SET last_id = :last_id, first_ms = min(first_ms, :now), last_ms = max(last_ms, :now)
WHERE first_id = (SELECT max(first_id) FROM import_ranges)
  AND import = :import AND last_id = :first_id - 1 AND first_ms / {{day}} = :now / {{day}}

-- name: add a range
INSERT INTO import_ranges(first_id, last_id, import, first_ms, last_ms) VALUES(:first_id, :last_id, :import, :now, :now)

-- name: finish
UPDATE imports SET finished = 1 WHERE {{is open}} RETURNING id

-- ---- Reading ----

-- name: events of the import
(SELECT ifnull(sum(last_id - first_id + 1), 0) FROM import_ranges WHERE import = i.id)

-- name: list
SELECT id, started_ms, {{events of the import}}, undone_ms, name, source, actor, undone_by, error, step, changed_persons,
  finished
FROM imports i WHERE project = :project AND id <= :through ORDER BY id DESC

-- name: is of the import
(SELECT r.import = :import AND event_id <= r.last_id FROM import_ranges r
  WHERE r.first_id <= event_id ORDER BY r.first_id DESC LIMIT 1)

-- name: count deleted
SELECT count(DISTINCT event_id) FROM mutation_audit
WHERE project = (SELECT project FROM imports WHERE id = :import) AND kind = 'deletion' AND {{is of the import}}

-- name: holds receipts
SELECT 1 FROM imports INDEXED BY imports_undone WHERE step > 0 AND step < {{undone}} AND project = :project LIMIT 1

-- name: undone with
SELECT id, step FROM (SELECT * FROM import_ranges WHERE first_id <= :event_id ORDER BY first_id DESC LIMIT 1) r
CROSS JOIN imports i ON i.id = r.import WHERE :event_id <= last_id AND step > 0

-- ---- Choosing an undo ----

-- name: undos
SELECT i.id, project, p.name, step, project IN (SELECT project FROM delivery_state), deleted_through,
  (SELECT min(first_ms) / {{day}} FROM import_ranges WHERE import = i.id),
  (SELECT max(first_ms) / {{day}} FROM import_ranges WHERE import = i.id)
FROM imports i CROSS JOIN projects p ON p.id = project

-- name: undone imports
imports INDEXED BY imports_undone WHERE step > 0 AND {{is live}}

-- name: next unfinished
{{undos}} WHERE i.id = (SELECT id FROM {{undone imports}} AND {{is being undone}} ORDER BY {{deletes its rows}}, id LIMIT 1)

-- name: next undone
{{undos}} WHERE i.id = (SELECT min(id) FROM {{undone imports}} AND id > :after)

-- ---- Conditions for ClickHouse ----

-- roundDown finds the last bound up to an ID, which is the start of a range if the ID lies in one. The times let
-- ClickHouse skip other days, and keep out the rows of another server that has issued the same IDs.
-- Tombstones stay, so that an event that was deleted singly is still known.
-- name: next rows
SELECT max(last_id), printf('project = %Q AND is_deleted = 0 AND received_at BETWEEN {{time}} AND {{time}}'
    || ' AND event_id BETWEEN %d AND %d AND roundDown(event_id, [%s]) IN (%s)',
  (SELECT p.name FROM imports i JOIN projects p ON p.id = project WHERE i.id = :import), min(first_ms), max(last_ms),
  min(first_id), max(last_id), group_concat(first_id || ',' || (last_id + 1)), group_concat(first_id))
FROM (SELECT * FROM import_ranges WHERE import = :import AND first_id > :after ORDER BY first_id LIMIT 1000)
HAVING count(*) > 0

-- name: time
fromUnixTimestamp64Milli(toInt64(%d))

-- name: hours
SELECT printf(' OR project = %Q AND received_at >= {{time}} AND received_at < {{time}}',
  p.name, min(first_ms) / 3600000 * 3600000, (max(last_ms) / 3600000 + 1) * 3600000)
FROM imports i INDEXED BY imports_undone CROSS JOIN projects p ON p.id = project CROSS JOIN import_ranges ON import = i.id
WHERE {{is being undone}} AND :import IN (0, i.id) GROUP BY i.id, first_ms / {{day}}

-- ---- The request ----

-- name: clear the error
UPDATE imports SET error = '' WHERE id = :import AND project = :project RETURNING step

-- name: undo
UPDATE imports SET step = {{first step}}, undone_ms = :now, undone_by = :actor WHERE id = :import

-- name: mark the ranges
UPDATE import_ranges SET undone_ms = :now WHERE import = :import

-- The check of ClickHouse leaves these days alone during the undo. Its next pass takes up to `copies` absent events for
-- deleted, and clears the rest. IDs that a restore has skipped were never counted.
-- name: expect the removal
INSERT INTO delivered_days(project, day, events, revisions, first_id, last_id, oldest_day, changed, copies)
SELECT :project, first_ms / {{day}} AS day, 0, 0, 9223372036854775807, 0, first_ms / {{day}}, 0,
  sum(min(last_id + 1, ifnull((SELECT min(max(0 + substr(m.name, 5), r.first_id)) FROM meta m
    WHERE m.name GLOB 'gap_*' AND m.value > r.first_id), last_id + 1)) - first_id)
FROM import_ranges r WHERE import = :import GROUP BY day
ON CONFLICT DO UPDATE SET copies = copies + excluded.copies

-- name: advance
UPDATE imports SET step = :next, deleted_through = 0, error = '' WHERE id = :import AND step = :step

-- name: save the progress
UPDATE imports SET deleted_through = :through WHERE id = :import

-- name: have the days compared
UPDATE delivered_days SET changed = changed + 1 WHERE project = :project AND day BETWEEN :first_day AND :last_day

-- Undos take turns in ClickHouse, so the others there wait for the same reason.
-- name: note an error
UPDATE imports INDEXED BY imports_undone SET error = :error
WHERE step > 0 AND error <> :error
  AND (id = :import OR ({{deletes its rows}} AND (SELECT {{deletes its rows}} FROM imports WHERE id = :import)))

-- ---- Clearing SQLite ----

-- name: next range
SELECT first_id, last_id, first_ms / {{day}} FROM import_ranges
WHERE import = :import AND first_id > :after ORDER BY first_id LIMIT 1

-- name: queued events
SELECT id FROM events WHERE id BETWEEN :first_id AND :last_id AND +project = :project LIMIT 500

-- name: expect fewer removals
UPDATE delivered_days SET copies = max(copies - :events, 0) WHERE project = :project AND day = :day

-- name: in the range
BETWEEN :first_id AND :last_id AND +project = :project LIMIT 500

-- name: remove held events
DELETE FROM events_held WHERE id IN (SELECT id FROM events_held WHERE id {{in the range}})

-- name: remove waiting changes to persons
DELETE FROM person_backlog WHERE event_id IN (SELECT event_id FROM person_backlog WHERE event_id {{in the range}})

-- name: remove refused changes to persons
DELETE FROM person_refusals WHERE id IN (SELECT id FROM person_refusals WHERE event_id {{in the range}})

-- name: was deleted
EXISTS(SELECT 1 FROM mutation_audit d INDEXED BY mutation_heads
  WHERE d.project = :project AND d.uuid = t.uuid AND d.kind = 'deletion')

-- name: end of the next mutations
SELECT max(revision) FROM (
  SELECT revision FROM mutation_audit WHERE project = :project AND revision > :after ORDER BY revision LIMIT 1000)

-- A correction would otherwise count as a revision of the next event with its UUID. The error keeps it out of
-- `suppressions`.
-- name: cancel corrections
UPDATE mutation_audit AS t SET state = 'cancelled', error_code = :no_original
WHERE project = :project AND revision > :after AND revision <= :through AND kind = 'correction' AND state <> 'cancelled'
  AND {{is of the import}} AND NOT {{was deleted}}

-- name: unsend cancelled corrections
DELETE FROM mutation_outbox WHERE revision IN (
  SELECT revision FROM mutation_audit
  WHERE project = :project AND revision > :after AND revision <= :through AND state = 'cancelled')

-- name: end of the next receipts
SELECT uuid FROM receipts WHERE project = :project AND uuid > :after ORDER BY uuid LIMIT 1 OFFSET 2000

-- The receipt of an event that was deleted or erased stays, so that no import brings it back.
-- name: remove receipts
DELETE FROM receipts AS t WHERE project = :project AND uuid > :after AND uuid <= :through
  AND event_id >= (SELECT min(first_id) FROM import_ranges WHERE import = :import)
  AND {{is of the import}} AND NOT {{was deleted}}

-- name: count freed receipts
INSERT INTO receipts_pruned(project, receipts, freed) VALUES(:project, :receipts, :receipts)
ON CONFLICT DO UPDATE SET receipts = receipts + :receipts, freed = freed + :receipts

-- ---- After a restore. `newer` is the newest backup's database. ----

-- An import from after the backup can have rows in an external ClickHouse. IDs and names of projects can be used again.
-- name: carry later imports
INSERT OR IGNORE INTO main.imports(id, project, token, name, source, actor, started_ms, changed_persons, finished)
SELECT n.id, p.id, token, n.name, source, actor, started_ms, changed_persons, finished
FROM newer.imports n JOIN newer.projects q ON q.id = n.project
  JOIN main.projects p ON p.name = q.name AND p.created_ms = q.created_ms
WHERE n.step > 0 AND n.id IN (SELECT import FROM newer.import_ranges WHERE undone_ms > 0)
  AND p.id NOT IN (SELECT project FROM main.project_deletions)

-- The newer copy lacks the row of `imports` if the project was deleted since. Its ranges still show the import.
-- name: undone since
SELECT i.id, i.project, max(n.undone_ms) FROM main.imports i JOIN newer.import_ranges n ON n.import = i.id
WHERE i.step = 0 AND n.undone_ms > 0 AND i.project NOT IN (SELECT project FROM main.project_deletions)
  AND (i.started_ms = (SELECT started_ms FROM newer.imports WHERE id = i.id)
    OR n.first_id IN (SELECT first_id FROM main.import_ranges WHERE import = i.id))
GROUP BY i.id ORDER BY 3

-- If the clock was set back, the newer copy can have IDs that this database will still issue.
-- name: carry later ranges
REPLACE INTO main.import_ranges(first_id, last_id, import, first_ms, last_ms)
SELECT first_id, last_id, import, first_ms, last_ms FROM newer.import_ranges
WHERE import = :import AND last_id < (SELECT value FROM main.meta WHERE name = 'next_event_id')

-- name: count events
SELECT {{events of the import}} FROM imports i WHERE id = :import
