-- An example: the row of delivered_days for one project's Monday, on which it received the events 101 to 110.
--
--   Step                                           events  first_id  last_id  missing  lost_through  accepted_through  resent
--   ClickHouse confirms them; `add to a day`       10      101       110      0        0             0                 0
--   it loses 108 to 110, and the check counts 7    7       101       110      3        110           0                 0
--   105 is resent, and found in ClickHouse         7       101       110      3        110           0                 0
--   108 is resent; `count a resent event`          7       101       110      2        110           0                 1
--   the operator gives up; `accept lost events`    7       101       110      0        110           110               1
--   109 is resent, and is still accepted           7       101       110      0        110           110               1
--
-- The row says how many events are lost, but not which. So `may be lost` is true for all ten, and capture then looks the
-- resent event up in ClickHouse: 105 remains a duplicate. 108 and 109 get new IDs, and count on the day of their new receipt.
--
-- The check is in events/reconcile/pass_sqlite.sql, which also lists the columns. `d` is a row of delivered_days, and
-- `lost days` selects the rows of :project that have ever had a loss.

-- ---- Delivery ----

-- name: add to a day
INSERT INTO delivered_days(project, day, events, revisions, first_id, last_id, oldest_day, changed)
VALUES(:project, :day, :events, :revisions, :first_id, :last_id, :oldest_day, 1)
ON CONFLICT DO UPDATE SET events = events + :events, revisions = revisions + :revisions,
  first_id = min(first_id, :first_id), last_id = max(last_id, :last_id), oldest_day = min(oldest_day, :oldest_day),
  changed = changed + 1

-- ---- Losses ----

-- name: is in the lost range
:event_id BETWEEN first_id AND lost_through

-- An event that may have been removed or given up earlier must not make up for this loss.
-- name: counts for the loss
{{is in the lost range}} AND :event_id > max(removed_through, accepted_through)

-- name: day of a lost event
SELECT day FROM {{lost days}} AND missing > 0 AND {{counts for the loss}}

-- A `meta` row gap_N says that a restore has skipped the IDs from N up to its value. Those were never counted.
-- name: was skipped by a restore
EXISTS(SELECT 1 FROM meta m WHERE m.name GLOB 'gap_*' AND copy.id >= 0 + substr(m.name, 5) AND copy.id < m.value)

-- name: expect the removal of copies
WITH copy AS (
  SELECT DISTINCT value ->> 'project' AS name, 0 + (value ->> 'day') AS day, 0 + (value ->> 'id') AS id
  FROM json_each(:found, '$.counted'))
UPDATE delivered_days AS d SET copies = copies + c.events
FROM (
  SELECT p.id, day, count(*) AS events FROM copy JOIN projects p USING (name)
  WHERE NOT {{was skipped by a restore}} GROUP BY 1, 2) c
WHERE d.project = c.id AND d.day = c.day

-- name: accept lost events
UPDATE delivered_days SET missing = 0, removed = 0, accepted_through = lost_through WHERE missing + removed > 0

-- MUTATION_ERROR_LOST. It is a literal so that SQLite can use the partial index mutation_lost.
-- name: lost correction
-3

-- name: accept lost corrections
UPDATE mutation_audit SET error_code = :given_up WHERE error_code = {{lost correction}}

-- ---- Accepting an event again. :event_id is the ID in its old receipt. ----

-- name: ever lost
SELECT 1 FROM {{lost days}}

-- name: is queued
EXISTS(SELECT 1 FROM events WHERE id = :event_id)

-- name: was deleted
EXISTS(SELECT 1 FROM mutation_audit INDEXED BY mutation_heads WHERE project = :project AND uuid = :uuid AND kind = 'deletion')

-- The kinds from 2 on are erased distinct IDs. An erasure without a revision is compared by its time.
-- name: was erased
EXISTS(SELECT 1 FROM suppressions WHERE project_name = :project_name AND hash = :user_hash AND kind >= 2
  AND iif(revision = 0, until_ms >= day * 86400000, :event_id < revision))

-- Resending must not bring back an event that was removed on purpose.
-- name: may be lost
SELECT 1 FROM {{lost days}} AND {{is in the lost range}} AND :event_id > removed_through
  AND NOT {{has expired}} AND NOT {{is queued}} AND NOT {{was deleted}} AND NOT {{was erased}}

-- name: remove the receipt
DELETE FROM receipts WHERE project = :project AND uuid = :uuid AND event_id = :event_id

-- A later deletion would not reach a webhook's copy under the old ID.
-- name: remove the held copy
DELETE FROM events_held WHERE id = :event_id

-- If nothing is missing, the day has lost events again, and they are still counted in `events`.
-- name: count a resent event
UPDATE delivered_days
SET missing = max(missing - 1, 0), changed = changed + 1, resent = 1, events = max(events - (missing = 0), 0)
WHERE project = :project AND day = (SELECT day FROM {{lost days}} AND {{counts for the loss}} ORDER BY missing DESC)
