-- An example: a retention of 30 days, in a project whose export has yet to write 20 February.
-- #DAY is the project's lowest event ID from that day on.
--
--   Clock   Step                                   deleting_ms  expired_ms  below_id  trusted_ms  waited_ms
--   31 Mar  `set`: the export limits the deletion  20 Feb       1 Mar       #20 Feb   31 Mar      0
--           `finish`, once ClickHouse is done      0            1 Mar       #20 Feb   31 Mar      0
--           the export catches up; `begin`         1 Mar        1 Mar       #1 Mar    31 Mar      0
--           `finish`                               0            1 Mar       #1 Mar    31 Mar      0
--   10 Apr  the clock has jumped; `count the wait` 0            1 Mar       #1 Mar    31 Mar      1 hour
--   11 Apr  after a day, `trust the clock`         0            1 Mar       #1 Mar    11 Apr      0
--           `begin`                                12 Mar       12 Mar      #12 Mar   11 Apr      0
--
-- A deletion takes the events that were received before deleting_ms and have an ID under below_id. While the retention
-- is held, as on 10 April, `begin` changes nothing. After a jump to June, waiting would not have ended the hold.
--
-- `r` is a row of event_retention. Times are Unix milliseconds, and :now is the present one.

-- name: day
86400000

-- Above every ID and time.
-- name: no limit
9223372036854775807

-- name: next ID
(SELECT value FROM meta WHERE name = 'next_event_id')

-- The cutoff by the present clock.
-- name: cutoff
((:now / {{day}} - days) * {{day}})

-- ---- Holds ----

-- name: skips a month
(days > 0 AND {{cutoff}} - expired_ms > 30 * {{day}})

-- A long stop looks the same as a clock that is ahead.
-- name: has jumped
(days > 0 AND :now - trusted_ms > 2 * {{day}})

-- An enum retention_hold.
-- name: hold
(CASE WHEN {{is restored}} AND NOT {{is reviewed}} THEN {{held after a restore}}
  WHEN {{skips a month}} THEN {{held for the clock}}
  WHEN {{has jumped}} THEN {{held for a day}}
  ELSE {{not held}} END)

-- name: may delete
{{is live}} AND {{hold}} = {{not held}}

-- ---- The bounds of a deletion ----

-- The start of the first day that an export of the project needs. No deletion passes it.
-- name: export limit
ifnull((SELECT min({{export's first day}}) * {{day}} FROM pipelines t WHERE t.project = r.project AND t.kind = 's3'),
  {{no limit}})

-- name: awaits export
(days > 0 AND {{export limit}} < {{cutoff}})

-- The days from the caller's `kept from` to today. A day in the future was dated by a wrong clock, and would keep every
-- later event.
-- name: among the kept days
BETWEEN {{kept from}} / {{day}} AND r.trusted_ms / {{day}}

-- The project's lowest ID on those days, delivered or queued. Every later event stays, however old it looks.
-- name: first kept ID
min({{next ID}},
  ifnull((SELECT min(min(first_id, ifnull(next_id, first_id))) FROM delivered_days d
    WHERE d.project = r.project AND day {{among the kept days}}), {{no limit}}),
  ifnull((SELECT q.id FROM delivery_ready q CROSS JOIN events USING (id)
    WHERE q.project = r.project AND received_ms / {{day}} {{among the kept days}} ORDER BY q.id LIMIT 1), {{no limit}}))

-- The next two also work for a project that has no retention yet.
-- name: bound
SELECT max(ifnull(below_id, 0), {{first kept ID}})
FROM (SELECT :now AS trusted_ms, :project AS project) r LEFT JOIN event_retention USING (project)

-- name: exported cutoff
SELECT min(:cutoff, {{export limit}}) FROM (SELECT :project AS project) r

-- ---- Reading ----

-- name: list
SELECT project, p.name, days, deleting_ms, {{hold}} AS hold, {{awaits export}} AS awaits_export,
  days > 0 AND deleting_ms BETWEEN 1 AND min(expired_ms, {{cutoff}}) - 1 AS is_partial
FROM event_retention r CROSS JOIN projects p ON p.id = project
WHERE :project IN (0, project) AND (days > 0 OR deleting_ms > 0) AND {{is live}}

-- name: pipelines behind
SELECT name FROM pipelines t
WHERE project = :project AND kind = :kind
  AND iif(kind = 's3', {{export's first day}} < :cutoff_day, id IN (SELECT pipeline FROM ({{unsent webhook days}})))
ORDER BY id

-- ---- Conditions for ClickHouse ----
-- Each statement chooses projects and their cutoffs. It returns one condition for all of them, or no row.

-- name: days being deleted
WITH chosen AS (SELECT name, below_id, deleting_ms AS cutoff {{unless held}} AND deleting_ms > 0)
SELECT {{day condition}} {{from lists}}

-- An export may have been created since the cutoff was committed.
-- name: events being deleted
WITH chosen AS (SELECT name, below_id, min(deleting_ms, {{export limit}}) AS cutoff {{unless held}} AND deleting_ms > 0)
SELECT {{event condition}} {{from lists}}

-- name: expired events
WITH chosen AS (
  SELECT name, below_id, min(max(deleting_ms, iif(days > 0, min(expired_ms, {{cutoff}}), 0)), {{export limit}}) AS cutoff
  {{unless held}} AND project = :project)
SELECT {{event condition}} {{from lists}}

-- name: unless held
FROM event_retention r CROSS JOIN projects p ON p.id = project WHERE {{may delete}}

-- name: from lists
FROM (
  SELECT group_concat(quote(name)) AS names, group_concat(cutoff) AS cutoffs, max(cutoff) AS latest,
    group_concat(below_id) AS ids
  FROM chosen)
WHERE names IS NOT NULL

-- The first two terms let ClickHouse use the primary key and skip partitions.
-- name: day condition
printf('project IN (%s) AND received_at < fromUnixTimestamp64Milli(toInt64(%d))', names, latest)
  || printf(' AND toUnixTimestamp64Milli(received_at) < {{value of the project}}', names, cutoffs)

-- Tombstones stay, since they hold no event data and must still hide a copy that arrives later.
-- name: event condition
{{day condition}} || printf(' AND is_deleted = 0 AND event_id < {{value of the project}}', names, ids)

-- name: value of the project
transform(toString(project), [%s], [%s], toUInt64(0))

-- ---- The clock ----

-- name: count the wait
UPDATE event_retention SET waited_ms = waited_ms + :ran_ms WHERE {{has jumped}}

-- name: trust the clock
UPDATE event_retention SET trusted_ms = max(trusted_ms, :now), waited_ms = 0
WHERE NOT {{has jumped}} OR (waited_ms >= {{day}} AND NOT {{skips a month}})

-- Today's next_id protects later events from a clock that falls behind, even if today has no event.
-- name: mark today
INSERT INTO delivered_days(project, day, events, revisions, first_id, last_id, oldest_day, changed, next_id)
SELECT project, :now / {{day}}, 0, 0, {{no limit}}, 0, :now / {{day}}, 0, {{next ID}}
FROM event_retention WHERE days > 0 AND NOT {{has jumped}} AND {{is live}}
ON CONFLICT DO UPDATE SET next_id = excluded.next_id WHERE next_id IS NULL

-- ---- The operator's changes ----

-- This confirms the clock. A longer retention does not take back a deletion that has started.
-- name: set
INSERT INTO event_retention(project, days, deleting_ms, expired_ms, below_id, trusted_ms, waited_ms)
VALUES(:project, :days, :exported_cutoff, :cutoff, :first_kept_id, :now, 0)
ON CONFLICT DO UPDATE SET days = :days, deleting_ms = max(deleting_ms, :exported_cutoff),
  expired_ms = max(expired_ms, :cutoff), below_id = :first_kept_id, trusted_ms = :now

-- name: mark as reviewed
REPLACE INTO meta(name, value) VALUES('review_{{decision}}_' || :project, :project)

-- A deletion that is held is dropped. Any other continues.
-- name: clear
UPDATE event_retention SET days = 0, deleting_ms = iif({{hold}} = {{not held}}, deleting_ms, 0) WHERE project = :project

-- The stored size of the projects that follow is about to change.
-- name: request measurement of
UPDATE project_limits SET measure_request = measure_request + 1 WHERE stored_bytes_max > 0 AND project IN

-- ---- A round of deletions ----

-- name: is due
days > 0 AND {{may delete}}

-- name: advances
{{cutoff}} >= expired_ms + :step_days * {{day}}

-- name: deletes daily
:step_days = 1

-- name: request measurements
{{request measurement of}} (
  SELECT project FROM event_retention r WHERE {{is due}} AND ({{advances}} OR below_id < {{first kept ID}}))

-- Between two advances, the last cutoff is used again, for events that were delivered or exported since. Where deletions
-- are days apart, they do not follow an export's progress in between.
-- name: begin
UPDATE event_retention AS r SET
  below_id = max(below_id, {{first kept ID}}),
  deleting_ms = max(deleting_ms, min(iif({{advances}}, {{cutoff}}, min(expired_ms, {{cutoff}})), {{export limit}})),
  expired_ms = iif({{advances}}, {{cutoff}}, expired_ms)
WHERE {{is due}} AND ({{deletes daily}} OR {{advances}} OR NOT {{awaits export}})

-- name: finish
UPDATE event_retention SET deleting_ms = 0 WHERE {{may delete}}
