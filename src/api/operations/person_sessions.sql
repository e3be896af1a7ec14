-- The definition of the view `sessions` (derived.sql), applied to one person's events. A filter on the view itself
-- would first build every session of the project.

-- A day on either side completes the sessions at the ends of the period. The keys come first, so that no other
-- person's properties are read, and they are a scalar, so that the search runs once.
-- name: keys of the person
(SELECT groupArray((received_at, uuid)) FROM events
  WHERE {{arrived in time}} AND distinct_id IN ({{IDs of the person}})
    AND timestamp BETWEEN addDays({{since}}, -1) AND addDays({{until}}, 1)) AS own_keys
-- name: events
(SELECT * FROM events WHERE {{arrived in time}} AND (received_at, uuid) IN (SELECT arrayJoin(own_keys)))

-- A daily ID's events may be those of someone else at the same address.
-- name: IDs of the person
SELECT {{user}} UNION ALL SELECT distinct_id FROM dated_links
WHERE {{is lasting}} AND person_id IN (SELECT person_id FROM dated_links WHERE {{is lasting}} AND distinct_id = {{user}})
  AND NOT {{is a daily ID}} AND NOT startsWith({{user}}, {{daily prefix}})

-- All these events are of one person, so no links are joined.
-- name: owner
0 AS owner, CAST(NULL, 'Nullable(UUID)') AS linked

-- name: since
parseDateTime64BestEffort({{from}}, 6, 'UTC')
-- name: until
parseDateTime64BestEffort({{to}}, 6, 'UTC')

-- The site script's session that begins within the site is not direct: its first view may have had only a daily ID.
-- This continues a WITH clause that defines `dated_links` and `earliest_day`.
-- name: sessions of the person
t -> concat(replaceOne(toString(t), ' ', 'T'), 'Z') AS rfc3339,
{{keys of the person}}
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
{{with dated links}},
t -> concat(replaceOne(toString(t), ' ', 'T'), 'Z') AS rfc3339,
(WITH cityHash64(distinct_id) AS sender, {{is a view}} AS viewed, empty(session_id) AS timed
  SELECT groupArray(({{session key}}, timed, {{makes a session}}, timestamp))
  FROM events WHERE distinct_id IN ({{IDs of the person}})) AS own_events,
own AS (
  SELECT one.1 AS stream, one.2 AS timed, one.3 AS counts, one.4 AS began, one.4 AS ended
  FROM (SELECT arrayJoin(own_events) AS one))
SELECT count() AS event_count, uniqExactIf((stream, opened), counts) AS session_count,
  if(event_count = 0, NULL, rfc3339(min(began))) AS first_seen, if(event_count = 0, NULL, rfc3339(max(began))) AS last_seen
FROM {{rows with sessions}}
