-- The definition of the view `sessions` (derived.sql), applied to one person's events. A filter on the view itself
-- would first build every session of the project.

-- A day on either side completes the sessions at the ends of the period. The keys come first, so that no other
-- person's properties are read.
-- name: events
(SELECT * FROM events WHERE (received_at, uuid) IN (
  SELECT received_at, uuid FROM events
  WHERE distinct_id IN ({{IDs of the person}}) AND timestamp BETWEEN addDays({{since}}, -1) AND addDays({{until}}, 1)))

-- A daily ID's events may be those of someone else at the same address. timeline.js has the same rule.
-- name: IDs of the person
SELECT {{user}} UNION ALL SELECT distinct_id FROM person_distinct_ids
WHERE person_id IN (SELECT person_id FROM person_distinct_ids WHERE distinct_id = {{user}})
  AND NOT {{is a daily ID}} AND NOT startsWith({{user}}, {{daily prefix}})

-- name: since
parseDateTime64BestEffort({{from}}, 6, 'UTC')
-- name: until
parseDateTime64BestEffort({{to}}, 6, 'UTC')

-- The site script's session that begins within the site is not direct: its first view may have had only a daily ID.
-- name: sessions of the person
WITH t -> concat(replaceOne(toString(t), ' ', 'T'), 'Z') AS rfc3339
SELECT session_id, rfc3339(started_at) AS first_time, rfc3339(ended_at) AS last_time, event_count,
  if(startsWith(session_id, {{daily prefix}}) AND s.referring_domain = '$direct' AND referrer != '$direct', '', s.referring_domain)
    AS referring_domain,
  utm_source, utm_medium, utm_campaign, browser, os
FROM ({{sessions}}) AS s
WHERE ended_at >= {{since}} AND started_at <= {{until}}
ORDER BY started_at DESC, session_id
LIMIT {{limit}}

-- This reads the whole history, so it needs no property without a column. Its scope makes `own` the source of sessions.
-- name: activity of the person
WITH t -> concat(replaceOne(toString(t), ' ', 'T'), 'Z') AS rfc3339,
own AS (
  WITH cityHash64(distinct_id) AS sender, {{is a view}} AS viewed, empty(session_id) AS timed
  SELECT {{session key}} AS stream, timed, {{makes a session}} AS counts, timestamp AS began, timestamp AS ended
  FROM events WHERE distinct_id IN ({{IDs of the person}}))
SELECT count() AS event_count, uniqExactIf((stream, opened), counts) AS session_count,
  if(event_count = 0, NULL, rfc3339(min(began))) AS first_seen, if(event_count = 0, NULL, rfc3339(max(began))) AS last_seen
FROM {{rows with sessions}}
