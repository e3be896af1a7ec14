-- The long statements of user_erasure.c. An erasure searches for its IDs in groups: each row of user_erasure_ids goes
-- from `unsearched` to `in group` to `searched`.

-- ---- The job's row ----

-- The + has SQLite use the index of unfinished erasures, instead of reading all of the project's.
-- Hidden users do not count, or a stalled physical pass would refuse new erasures.
-- name: count unfinished
SELECT count(*) FILTER (WHERE step < {{first physical step}}) AS unfinished,
  max(id) FILTER (WHERE subject = :subject AND whole = :whole) AS same_request
FROM user_erasures WHERE finished_ms = 0 AND +project = :project

-- :same_request is 0 for a new erasure. A repeated request can make an erasure physical, but not the reverse.
-- name: open
INSERT INTO user_erasures(id, project, subject, whole, physical, actor, reason, requested_ms)
VALUES(nullif(:same_request, 0), :project, :subject, :whole, :physical, :actor, :reason, :now)
ON CONFLICT DO UPDATE SET version = version + 1, blocked = 0, waiting = '', reassigned = 0,
  physical = max(physical, excluded.physical)
RETURNING id

-- A repeated request raises the version, so a step that began before it cannot overwrite the new search.
-- name: save
UPDATE user_erasures SET
  step = :step, in_pass = 0, after = :after, after_uuid = :after_uuid, revision = :revision,
  blocked = :blocked, waiting = :waiting, finished_ms = :finished_ms,
  ids = :ids, other_ids = :other_ids, rejected = :rejected, queued = :queued, delivered = :delivered, held = :held,
  profiles = :profiles, refusals = :refusals, reassigned = :reassigned
WHERE id = :erasure AND version = :version AND {{is live}}

-- ---- The IDs to search for ----

-- A known ID can become a root, or get the text that it lacked.
-- name: add ID
INSERT INTO user_erasure_ids(project, erasure, hash, distinct_id, root, search)
VALUES(:project, :erasure, :hash, :text, :root, {{unsearched}})
ON CONFLICT DO UPDATE SET root = max(root, :root), distinct_id = max(distinct_id, :text) WHERE :root OR distinct_id = ''

-- As many IDs as fit into one ClickHouse statement, and at least one.
-- name: begin group
UPDATE user_erasure_ids SET search = {{in group}} WHERE id IN (
  SELECT id FROM (
    SELECT id, row_number() OVER so_far AS ids, sum(length(CAST(distinct_id AS BLOB))) OVER so_far AS bytes
    FROM user_erasure_ids WHERE erasure = :erasure AND search = {{unsearched}} AND distinct_id <> ''
    WINDOW so_far AS (ORDER BY id))
  WHERE ids = 1 OR (ids <= :ids_max AND bytes <= :bytes_max))

-- ---- The bounds of an erasure that is repeated ----
-- It must not reach events that were accepted after the request. Each erased ID has its own bounds in `suppressions`,
-- where `revision` is an event ID, but a search has one set of bounds for its whole group.

-- name: erased IDs
FROM suppressions
WHERE kind >= {{erased ID}} AND (project_name, created_ms) = (SELECT name, created_ms FROM projects WHERE id = :project)

-- name: of the group
FROM user_erasure_ids WHERE erasure = :erasure AND search = {{in group}}

-- A carried erasure can mix users who were erased at different times. Only the lowest bounds are safe for all of them:
-- higher ones would delete what the first user sent after being erased.
-- name: bounds if carried
SELECT min(revision) AS below_id, min(below_revision), min(until_ms)
{{erased IDs}} AND lower(hex(hash)) IN (SELECT distinct_id {{of the group}})

-- Any other erasure is of one user, whose IDs were recorded as it found them. The highest bounds are those of its latest
-- record, and lower ones would leave events that the request covers. A restore raises event IDs to its own time, so
-- HAVING gives bounds only if all the records precede the latest restore.
-- name: bounds if restored
SELECT max(revision) AS below_id, max(below_revision), max(until_ms)
{{erased IDs}} AND hash IN (SELECT hash {{of the group}})
GROUP BY project_name HAVING below_id < {{restored}}

-- ---- What ClickHouse has yet to receive ----

-- A person's UUID is the hash of one of its IDs, also for those that were merged into it. An erasure that does not know
-- all IDs waits for every row that is sent again.
-- name: has unsent person
WITH own AS (SELECT hash FROM user_erasure_ids WHERE erasure = :erasure)
SELECT 1 FROM identity_dirty d WHERE project = :project AND (
  ifnull((SELECT hash FROM person_ids WHERE id = d.id), (SELECT uuid FROM persons WHERE id = d.person)) IN own
  OR person IN (SELECT person FROM erased_id_links WHERE project = :project AND hash IN own)
  OR ((:carried OR NOT EXISTS(SELECT 1 FROM own)) AND version <= (SELECT value FROM meta WHERE name = 'persons_sent')))
UNION ALL SELECT 1 WHERE {{persons are suspect}}
LIMIT 1
