-- The traffic report: two periods and all lists in one statement, from `parts` (derived.sql).
--
-- Each branch of `figures` gives rows of a list. The periods are the lists 'current' and 'previous', in
-- which k is 0 for the totals and then counts the intervals.

-- name: traffic
{{kept parts}}first_day - (last_day - first_day + 1) AS earlier_day,
toDateTime(now(), zone) AS present,
present >= since AND present < until AS running,
-- While the period is running, the one before is cut at the end of the same quarter of an hour.
if(running, toStartOfFifteenMinutes(addDays(present, earlier_day - first_day)) + 900, since) AS cut,
{{session filter}}{{event filter}}
tracked AS (
  SELECT *, {{counted columns}}, views{{if the session is kept}} AS counted
  FROM parts {{join persons}}
  WHERE {{in a period}}{{and a session is kept}}{{and the event was sent}}),
figures AS (
  {{periods and hosts}}
  UNION ALL
  {{pages and events}}
  UNION ALL
  {{sessions and origins}}
  UNION ALL
  {{empty intervals}})
SELECT list,
  if(k = 0, label(item), start_of(k - 1, if(list = 'current', first_day, earlier_day))) AS value,
  sum(visitor_part) * share AS visitors,
  sum(amount_part) * share AS amount,
  sum(session_part) * share AS session_count,
  sum(person_part) * share AS person_count,
  sum(event_part) * share AS event_count,
  round(sum(bounce_part) / nullIf(sum(session_part), 0), 4) AS bounce_rate,
  round(sum(second_part) / nullIf(sum(session_part), 0), 2) AS session_seconds,
  if(running, sum(live_part) * share, NULL) AS live_visitors,
  if(list = 'previous', earlier_day, first_day) AS first_date,
  if(list = 'previous', first_day - 1, last_day) AS last_date,
  if(list = 'previous' AND cut < since, formatDateTime(cut, '%F %T', zone), NULL) AS counted_until
FROM figures
WHERE list IN ('current', 'previous') OR item != ''
GROUP BY list, item, k
ORDER BY list, k, visitors DESC, amount DESC, item
LIMIT wanted BY list, k

-- name: columns
sender, session_key, timed, viewed, by_person, site, origins, began, ended, first_id, last_id, part_size,
names, pages, first_page, last_page

-- A person has another hash in each period.
-- name: counted columns
began >= toDateTime64(since, 6) AS recent,
interval_of(began, if(recent, first_day, earlier_day)) + 1 AS slot,
{{actor}} AS actor,
actor + recent AS person,
intHash64(person) + session_key AS stream,
viewed * {{views of a part}}{{on the host}} AS views
-- name: in a period
{{in the period}} AND (recent OR began < toDateTime64(cut, 6))
-- name: earliest
toDateTime(earlier_day, zone)
-- name: period name
if(recent, 'current', 'previous')

-- name: periods and hosts
SELECT if(grouping(site) = 0, 'hosts', {{period name}}) AS list, site AS item, slot AS k,
  uniqExactIf(person, counted > 0) AS visitor_part,
  sum(counted) AS amount_part,
  0 AS session_part,
  uniqExactIf(person, by_person) AS person_part,
  sum(part_size) AS event_part,
  0 AS bounce_part,
  0 AS second_part,
  uniqExactIf(person, viewed AND {{in the last minutes}}) AS live_part
FROM tracked
GROUP BY GROUPING SETS ((recent), (recent, slot), (recent, site))
HAVING grouping(site) = 1 OR (recent AND amount_part > 0)
-- A minute allows for clocks that run ahead.
-- name: in the last minutes
ended >= toDateTime64(present - 300, 6) AND began < toDateTime64(present + 60, 6)

-- name: pages and events
(SELECT if(viewed, 'pages', 'events'), page, 0, uniqExactIf(person, by_person) AS visitor_part, count() AS amount_part,
  0, 0, 0, 0, 0, 0
FROM (SELECT person, by_person, viewed, if(viewed, pages, names) AS items FROM tracked WHERE recent AND (counted > 0 OR NOT viewed))
ARRAY JOIN items AS page
WHERE page != ''{{and the page is kept}}
GROUP BY viewed, page
ORDER BY visitor_part DESC, amount_part DESC, page
LIMIT wanted BY viewed)

-- A session counts in the interval of its first counted view, and has the origin of its first view.
-- name: sessions and origins
SELECT key.1, key.2, key.3, uniqExactArrayIf(people, is_list), sumIf(if(by_origin, view_count, starts), is_list),
  sumIf(starts, NOT is_list), 0, 0, sum(bounces), sum(seconds), 0
FROM (
  WITH if(by_origin, first_origins, '[]') AS origins, {{columns of origins}}
  SELECT groupArray(who) AS people, sum(n) AS view_count, count() AS starts,
    countIf({{bounced}}) AS bounces, sum(duration) AS seconds,
    opening = 0 AS is_list, first_origins != '' AS by_origin,
    multiIf(
      NOT is_list, [({{period name}}, '', 0), ({{period name}}, '', opening)],
      NOT recent, [],
      by_origin, [{{list entries}}],
      [if(entry_path != '', ('entry_pages', entry_path, 0), ('exit_pages', exit_path, 0))]) AS keys
  FROM (
    SELECT any(recent) AS recent, any(person) AS who, minIf(slot, counted > 0) AS opening, sum(counted) AS n,
      {{session figures}}, {{duration}} AS duration,
      argMinIf(origins, by_beginning, viewed) AS first_origins
    FROM ({{rows with sessions}})
    GROUP BY stream + intHash64(opened)
    HAVING n > 0)
  GROUP BY GROUPING SETS ((recent, opening), (recent, first_origins), (recent, entry_path), (recent, exit_path)))
ARRAY JOIN keys AS key
GROUP BY key
-- name: rows
tracked
-- name: times of rows
{{rows}}
-- name: stream
stream

-- name: empty intervals
SELECT 'current', '', arrayJoin(range(interval_of(until - 1, first_day) + 2)), 0, 0, 0, 0, 0, 0, 0, 0
UNION ALL
SELECT 'previous', '', arrayJoin(range(interval_of(since - 1, earlier_day) + 2)), 0, 0, 0, 0, 0, 0, 0, 0

-- ---- Filters. Their results are computed once: as scalars, or beside a sample that is kept in memory,
-- which a scalar cannot read. ----

-- name: mark
if(timed, intHash64(stream) + first_id, stream)

-- Only sessions that have a matching part are put together, to see whether it is their first or last.
-- name: candidates
candidates AS (
  SELECT *, {{counted columns}}, {{origin is kept}} AS wanted_origin
  FROM parts {{join persons}}
  WHERE {{in a period}}
    AND (share > 1 OR session_key IN (SELECT session_key FROM parts WHERE share = 1 AND {{may be kept}}))),
-- The pauses of all sessions are found sooner than `candidates` is planned again.
-- name: times of all parts
(WITH {{counted columns}}
  SELECT stream, timed, began, ended FROM parts {{join persons}} WHERE {{in a period}})
-- name: kept sessions
WITH {{entry and exit}}
SELECT groupArrayIf({{mark}}, viewed) AS marks, any(person) AS who
FROM ({{rows with sessions}})
WHERE {{part matters}}
GROUP BY stream, opened
HAVING sum(views) > 0 AND argMinIf(wanted_origin, by_beginning, viewed) AND {{ends are kept}}

-- name: sessions as a scalar
{{candidates}}
(SELECT (groupArrayArray(marks), groupArray(who)) FROM ({{kept sessions}})) AS kept,
-- name: sessions in memory
{{candidates}}
kept AS MATERIALIZED ({{kept sessions}}),
-- name: in a kept session
 * ({{mark}} IN (SELECT {{kept marks}}))
-- name: with a kept session
 AND person IN (SELECT {{kept persons}})

-- name: kept senders
WITH {{counted columns}}
SELECT person FROM parts {{join persons}}
WHERE {{in a period}} AND NOT viewed AND by_person AND arrayExists(name -> {{name is kept}}, names)
-- name: senders as a scalar
(SELECT groupUniqArray(person) FROM ({{kept senders}})) AS senders,
-- name: with the kept event
 AND person {{is or is not}} ({{senders}})
