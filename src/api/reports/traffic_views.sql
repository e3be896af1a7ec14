-- The lists that follow a session's views in order: page_times, next_pages, previous_pages and live_pages.
-- traffic_views.c chooses the fragments. They continue the statement of traffic.sql, and add rows to its `listed`.
--
-- Ann opens /list at 0 s, leaves it at 4 s, opens /item at 5 s and leaves it at 25 s. She goes Back, which sends no view,
-- and leaves /list again at 28 s:
--
--   steps        A row for each of her two views and three $pageleave events.
--   page_times   A view lasts until the next step that is a view or has its page: /list 4 s, and /item 20 s.
--   next_pages   With the filter page = /list: /item.
--   live_pages   /item, for five minutes after her last event.

-- Unlike `tracked`, this has the excluded views too, because they end the view before them. Their `shown` is empty.
-- `person` and `stream` are those of `tracked` in the current period. A step's `role` is 0 for a $pageleave, 1 for an
-- excluded view, 2 for a view that the filters leave out, and 3 for a view that the report counts.
-- name: steps
all_steps AS (
  WITH if(linked = 0, sender, linked) AS actor, page AS address, {{host is kept}} AND {{path is kept}} AS is_kept
  SELECT actor + 1 AS person, intHash64(person) + session_key AS stream, session_key, timed,
    addMicroseconds(part_began, delay) AS began,
    if(is_kept, page_group(page), '') AS shown,
    toUInt8(viewed * (1 + is_kept * (1 + ({{host passes}} AND {{page passes}})))) AS role
  FROM (
    SELECT sender, session_key, timed, viewed, site, began AS part_began, names, pages, offsets
    FROM {{parts and excluded ones}}
    WHERE began >= toDateTime64(since, 6) AND began < toDateTime64(until, 6) AND device_type != '$crawler'
      AND (viewed OR has(names, '$pageleave')) AND {{session has the page}}) AS p
  LEFT ANY JOIN links USING (sender)
  ARRAY JOIN names AS name, pages AS page, offsets AS delay
  WHERE (viewed OR (name = '$pageleave' AND is_kept)) AND (share = 1 OR actor % share = 0) AND {{profile is kept}}),
steps AS (
  SELECT person, timed, {{session}} AS session, if(timed, session, session_key + 1) AS shared_key,
    toUnixTimestamp64Micro(began) AS micros, shown, role
  FROM {{steps of sessions}}),

-- Rules out most sessions before their steps are sorted.
-- name: among the sessions with the page
session_key IN (
  SELECT session_key FROM parts ARRAY JOIN pages AS page
  WHERE viewed AND began >= toDateTime64(since, 6) AND began < toDateTime64(until, 6) AND {{page passes}})

-- name: the visits that count
SELECT who, shared_key FROM {{sessions to count}} WHERE is_current AND views > 0 AND {{session is kept}}
-- name: among the visits that count
(person, shared_key) IN ({{the visits that count}})

-- The session table has no ID for each event, so steps of the same time are ordered by what they are.
-- name: sorted steps
arraySort(groupArray((micros, role > 0, shown, role)))

-- name: all lists
(SELECT * REPLACE (toFloat64(seconds) AS seconds) FROM listed
{{and page times}}
{{and neighbours}}
{{and live pages}})

-- Each page has two rows. The first has all its views, so that the list has the order of `pages`. The second has the
-- timed views, which the result's session_count and session_seconds then count and average.
-- Excluded views do not keep a session without an ID open, so one that comes after a pause ends nothing.
-- name: page times
UNION ALL
SELECT 'page_times', shown, 0, of_visits, of_visits, 1, 0, viewers, if(of_visits, timed_views, all_views), 0, timed_views, 0,
  total_micros / 1000000, []
FROM (
  WITH next_micros - micros AS lasted,
    next_micros != 0 AND NOT (ends_by_pause AND next_role = 1 AND lasted > 1800000000) AS has_time
  SELECT shown, groupArray(who) AS viewers, count() AS all_views, countIf(has_time) AS timed_views,
    sumIf(toFloat64(lasted), has_time) AS total_micros
  FROM (
    WITH {{sorted steps}} AS sorted,
      arrayFill((page, is_view) -> is_view, sorted.3, sorted.2) AS open_pages
    SELECT any(person) AS who, any(timed) AS ends_by_pause,
      arrayFilter((step, page, open_page) -> page = open_page, sorted, sorted.3, open_pages) AS ends
    FROM steps
    WHERE {{visit counts}}
    GROUP BY session)
  ARRAY JOIN ends.1 AS micros, ends.3 AS shown, ends.4 AS role,
    arrayShiftLeft(ends.1, 1) AS next_micros, arrayShiftLeft(ends.4, 1) AS next_role
  WHERE role = 3
  GROUP BY shown
  HAVING timed_views > 0)
ARRAY JOIN [0, 1] AS of_visits

-- A stay is one or more views of the same page in a row. It counts if any of them does.
-- name: neighbours
UNION ALL
SELECT direction, neighbour, 0, 0, 0, 1, 0, groupArray(who), count(), 0, 0, 0, 0, []
FROM (
  WITH {{sorted steps}} AS sorted,
    arrayMap((page, before) -> page != before, sorted.3, arrayShiftRight(sorted.3, 1)) AS starts_stay,
    arraySplit((role, starts) -> starts, sorted.4, starts_stay) AS roles,
    arrayMap(stay -> stay[1], arraySplit((page, starts) -> starts, sorted.3, starts_stay)) AS stays
  SELECT any(person) AS who,
    arrayFilter((page, own) -> has(own, 3), arrayShiftLeft(stays, 1), roles) AS later,
    arrayFilter((page, own) -> has(own, 3), arrayShiftRight(stays, 1), roles) AS earlier
  FROM steps
  WHERE role > 0 AND {{visit counts}}
  GROUP BY session)
ARRAY JOIN arrayConcat(later, earlier) AS neighbour,
  arrayResize(arrayWithConstant(length(later), 'next_pages'), 2 * length(later), 'previous_pages') AS direction
GROUP BY direction, neighbour

-- name: live pages
UNION ALL
SELECT 'live_pages', latest, 0, 0, 0, 1, 0, groupArray(person), count(), 0, 0, 0, 0, []
FROM (
  SELECT person, argMax(shown, (micros, shown)) AS latest
  FROM steps
  WHERE running AND role > 0 AND (person, shared_key) IN ({{the visits that count}} AND is_live)
  GROUP BY person)
GROUP BY latest
