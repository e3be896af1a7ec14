-- The traffic report: two periods and all lists, in one statement. traffic.c chooses the fragments.
--
-- It reads `parts` (derived.sql). A part is one or more events of a session that have the same sender, site and origin,
-- and are either all views (`viewed`) or all other events. `links` gives a sender's person, as `linked`.
-- The parts of a working set already have that column, and `opened` from {{rows with sessions}}.
-- The period runs from `since` to `until`, a list has at most `wanted` rows, and one person in `share` is read.
--
-- The stages, with Ann, who comes from Google on the third day of a daily report, views / and /pricing, and signs up:
--
--   tracked            A row for each part, with its period and person. Ann has one for her views, one for `signup`.
--   all_sessions       A row for each session: views = 2, first_slot = 3, seen = ['/', '/pricing'], sent = ['signup'].
--   filtered_sessions  Only with filters: the visits that pass, and the events of other sessions that belong to them.
--   counted            Each session is split into entries, which are grouped. Hers are:
--                        kind         name                     slot  amount
--                        parts        her site                 3     2 views, and 0 for the other part
--                        visits                                3     1 visit
--                        origins      ['www.google.com', ...]  0     2 views
--                        entry_pages  /                        0     1 visit; exit_pages likewise
--                        pages        /                        0     1 view; /pricing likewise
--                        events       signup                   0     1 event
--                      A slot numbers the intervals from 1, and is 0 for a kind that has none. A group keeps its
--                      `people` as an array, because visitors cannot be added up. A visit has one entry each in
--                      visits, origins and entry_pages, so `entry_count` is the divisor of their rates.
--   listed             Each group is repeated for every row that it counts in: `origins` for nine lists, and a group
--                      with a slot for its period's total, its interval and its host.
--                      traffic_views.sql and traffic_clicks.sql add the rows of their lists here.
--   the result         A row for each list and value: list = 'referrers', value = 'Google', visitors = 1, amount = 2.
--                      The periods are the lists 'current' and 'previous', in which k is 0 for the totals, or a slot.

-- name: periods
-- Whole months are compared with the months before, and the first days of a month with the same days of the last.
toRelativeMonthNum(last_day) - toRelativeMonthNum(first_day) + 1 AS months,
toDayOfMonth(last_day + 1) = 1 AS ends_month,
{{from the first of a month}} AND last_day > first_day AND (months = 1 OR ends_month) AS by_calendar,
if(by_calendar, addMonths(first_day, -months), first_day - (last_day - first_day + 1)) AS earlier_day,
if(by_calendar AND NOT ends_month, least(earlier_day + (last_day - first_day), first_day - 1), first_day - 1)
  AS earlier_last_day,
toDateTime(earlier_last_day + 1, zone) AS earlier_until,
toDateTime(now(), zone) AS present,
present >= since AND present < until AS running,
-- While the period is running, the one before is cut at the end of the same quarter of an hour.
least(if(running, toStartOfFifteenMinutes(addDays(present, earlier_day - first_day)) + 900, since), earlier_until) AS cut,

-- What only a list needs is named {{listed ...}}, and is empty if the request does not want that list.
-- name: traffic
{{periods}}

-- `actor` is the hash of the person, or of the sender if it has none. `recent` is 1 in the current period, and `nobody` is 1
-- for an ID that an SDK made up, whose events count without a visitor. `person` adds 0 to 3, so each
-- combination has its own hash, and no session mixes them: one that crosses `since` counts in both periods.
-- `sender_kind` is `by_person`, or 3 for a visitor who counts once a day.
-- `stream` is a person's session ID. Parts without one are `timed`, and are split into sessions at pauses.
tracked AS (
  SELECT *, began >= toDateTime64(since, 6) AS recent,
    if(linked = 0, sender, linked) AS actor,
    {{stands for nobody}} AS nobody,
    actor + recent + 2 * nobody AS person,
    intHash64(person) + session_key AS stream,
    if({{is an unclaimed daily ID}}, 3, by_person) AS sender_kind
  FROM parts{{and links}}
  WHERE began >= toDateTime64(toDateTime(earlier_day, zone), 6) AND began < toDateTime64(until, 6)
    AND (recent OR began < toDateTime64(cut, 6)) AND (share = 1 OR actor % share = 0)),

-- One row for each session. A visit is a session with a view. It has the origin of its first view, and counts in the
-- interval of its first view that passes the filters.
all_sessions AS (
  WITH toUInt16(interval_of(began, if(recent, first_day, earlier_day)) + 1) AS slot,
    {{passing pages}} AS passing_pages,
    toUInt32(viewed * {{host passes}} * length(passing_pages)) AS passing_views
  SELECT any(recent) AS is_current, any(person) AS who, NOT any(nobody) AS is_somebody, {{session figures}},
    any(if(timed, {{session}}, session_key + recent)) AS shared_key,
    min(by_beginning) AS start,
    max(viewed) AS is_visit,
    sum(passing_views) AS views,
    minIf(slot, passing_views > 0) AS first_slot,
    argMinIf(origins, by_beginning, viewed) AS first_origins,
    groupArray((site, slot, passing_views, part_size, sender_kind)) AS own_parts,
    groupArrayArrayIf(passing_pages, recent AND passing_views > 0) AS seen,
    groupArrayArrayIf(names, NOT viewed) AS sent,
    groupArrayArrayIf(arrayMap(delay -> toUnixTimestamp64Micro(began) + delay, offsets), NOT viewed) AS sent_times,
    {{has the goal page}} AS has_goal_page,
    -- A minute allows for clocks that run ahead.
    max(ended >= toDateTime64(present - 300, 6) AND began < toDateTime64(present + 60, 6)) AS is_live,
    views > 0 AND argMinIf({{origin passes}}, by_beginning, viewed) AND {{ends pass}} AS passes
  FROM {{parts of sessions}}
  WHERE device_type != '$crawler' AND {{profile is kept}} AND {{session may pass}}
  GROUP BY {{session}}),
{{for filters}}
{{steps of other lists}}

-- `counted` groups the entries by period, kind, name and slot. Parts without views stay apart, and so do those that no
-- person sent (`by_person` is 0).
['parts', 'visits', 'origins', 'entry_pages', 'exit_pages', 'pages', 'events'] AS kinds,
counted AS (
  {{counts if wanted}}
  -- Every interval has a row, also without events.
  SELECT is_current, 'parts' AS kind, '' AS name, slot, 0 AS by_person, emptyArrayUInt64() AS people,
    0 AS amounts, 0 AS sizes, 0 AS entry_count, 0 AS bounces, 0 AS seconds, emptyArrayUInt64() AS live
  FROM (SELECT arrayJoin([0, 1]) AS is_current)
  ARRAY JOIN range(1, if(is_current, interval_of(until - 1, first_day), interval_of(earlier_until - 1, earlier_day)) + 2)
    AS slot),

-- There are few groups, so each is added to its lists only now.
listed AS (
  WITH if(is_current, 'current', 'previous') AS period,
    if(kind = 'origins' AND amounts > 0, name, '[]') AS origins,
    CAST(origins, 'Array(String)') AS fields,
    fields[1] AS origin, fields[2] AS utm_source, fields[3] AS utm_medium, fields[5] AS country
  SELECT row.1 AS list, row.2 AS item, row.3 AS k, kind = 'visits' AS of_visits,
    kind IN ('visits', 'origins', 'entry_pages') AS has_rates,
    is_current, by_person, people, amounts, sizes, entry_count, bounces, seconds, live
  FROM counted
  ARRAY JOIN multiIf(
    slot > 0, [(period, '', 0), (period, '', slot), ('hosts', name, 0)],
    kind != 'origins', [(kind, if(kind = 'events', {{masked}}(name), page_group(name)), 0)],
    [('referrers', {{origin's owner}}, 0),
      ('sources', {{masked}}(utm_source), 0),
      ('mediums', {{masked}}(utm_medium), 0),
      ('campaigns', {{masked}}({{campaign field}}), 0),
      ('countries', {{listed country}}, 0),
      ('devices', {{device field}}, 0),
      ('browsers', {{browser field}}, 0),
      ('operating_systems', {{system field}}, 0),
      ('channels', {{listed channel}}, 0)]) AS row)

SELECT list,
  if(k = 0, label(item), start_of(k - 1, if(list = 'current', first_day, earlier_day))) AS value,
  arrayUniq(groupArrayArrayIf(people, amounts > 0 AND NOT of_visits AND (list, item) != ('events', '$groupidentify')))
    * share AS visitors,
  sumIf(amounts, NOT of_visits) * share AS amount,
  sumIf(amounts, of_visits) * share AS session_count,
  arrayUniq(groupArrayArrayIf(people, by_person AND item = '')) * share AS person_count,
  sumIf(sizes, item = '') * share AS event_count,
  round(sumIf(bounces, has_rates) / (nullIf(sumIf(entry_count, has_rates), 0) AS visits), 4) AS bounce_rate,
  round(sumIf(seconds, has_rates) / visits, 2) AS session_seconds,
  if(running, arrayUniq(groupArrayArrayIf(live, of_visits)) * share, NULL) AS live_visitors,
  if(list = 'previous', earlier_day, first_day) AS first_date,
  if(list = 'previous', earlier_last_day, last_day) AS last_date,
  if(list = 'previous' AND cut < earlier_until, formatDateTime(cut, '%F %T', zone), NULL) AS counted_until,
  partial_days_of(value, first_date, last_date) AS partial_days,
  -- The 1 is `recent`.
  max(has(people, cityHash64('$posthog_cookieless') + 1)) AS has_shared_id,
  max(by_person = 3) AS has_daily_ids,
  count() OVER (PARTITION BY list{{and is baseline}}) AS list_size{{and baseline figures}}
FROM {{rows of all lists}}
WHERE {{is a wanted period}} OR (is_current AND amounts > 0 AND item != ''{{and list is wanted}})
GROUP BY list, item, k{{and is baseline}}
{{without the baseline}}
ORDER BY list, k, visitors DESC, amount DESC, item
LIMIT wanted BY list, k

-- For the filters, each event of a session without a view, such as a server's, becomes a row of its own. It belongs
-- to another person's visit with its session ID, or else to the person's latest visit that began before it or at the
-- same time. Only visits that pass keep their arrays, which are slow to repeat and to sort.
-- name: filtered sessions
attributed AS (
  SELECT * EXCEPT (moments, own_names), moment, own_name,
    if(is_visit OR host_person = 0, who, host_person) AS visitor,
    sum(is_visit) OVER so_far AS visit,
    anyLastIf(passes, is_visit) OVER so_far AS visit_passes
  FROM (
    SELECT *, argMinIf(who, start, is_visit) OVER same_id AS host_person, minIf(moments[1], is_visit) OVER same_id AS host_moment
    FROM (
      SELECT is_current, who, is_somebody, shared_key, is_visit, passes, start, views, first_slot, first_origins, entry_path,
        exit_path, bounced, duration, is_live, has_goal_page,
        arrayResize(own_parts, passes * length(own_parts)) AS kept_parts,
        if(passes, seen, []) AS kept_pages, if(passes, sent, []) AS kept_names, if(passes, sent_times, []) AS kept_times,
        if(is_visit, [toUnixTimestamp64Micro(started_at)], sent_times) AS moments, if(is_visit, [''], sent) AS own_names
      FROM all_sessions)
    WINDOW same_id AS (PARTITION BY shared_key))
  ARRAY JOIN moments AS moment, own_names AS own_name
  WINDOW so_far AS (
    PARTITION BY visitor ORDER BY if(visitor = who, moment, host_moment), NOT is_visit, start ROWS UNBOUNDED PRECEDING)),
filtered_sessions AS (
  WITH toUInt16(interval_of(fromUnixTimestamp64Micro(moment), if(is_current, first_day, earlier_day)) + 1) AS own_slot
  SELECT *, kept_pages AS seen, if(is_visit, kept_names, [own_name]) AS sent,
    if(is_visit, kept_times, [moment]) AS sent_times,
    if(is_visit, kept_parts, [('', own_slot, 0, 1, own_name != '$groupidentify')]) AS own_parts,
    {{goals are met}} AS meets_goals, {{negated goals are met}} AS in_baseline
  FROM attributed
  WHERE {{visit passes}}),

-- Whether a row has a goal. The rows {{of the visit}} together decide.
-- name: has the event
arrayExists(name -> {{value passes}}, sent)
-- name: has the outbound link
arrayExists(sent_at -> (who, sent_at) IN (SELECT person, micros FROM clicks WHERE outbound_link != '' AND {{value passes}}), sent_times)
-- name: has the download
arrayExists(sent_at -> (who, sent_at) IN (SELECT person, micros FROM clicks WHERE download != '' AND {{value passes}}), sent_times)
-- name: of the visit
OVER (PARTITION BY visitor, visit)
-- name: views the goal page
max(viewed AND arrayExists(page -> {{goal page passes}}, pages))

-- The baseline is the report without its goals, and has the divisors of the conversion rates. Its sessions are counted as a
-- third period, in which `is_current` is 2. Each of its rows gives its figures to the report's row, and is then dropped.
-- name: sessions and the baseline
(SELECT * REPLACE (own_period AS is_current) FROM filtered_sessions
  ARRAY JOIN arrayFilter((each, counts) -> counts, [is_current, 2], [meets_goals, is_current AND in_baseline]) AS own_period)
-- name: baseline figures
max(visitors) OVER same_row AS all_visitors, max(person_count) OVER same_row AS all_persons
-- name: baseline is dropped
WINDOW same_row AS (PARTITION BY list, item, k)
QUALIFY NOT (is_current = 2)

-- One pass, which is the quickest to plan. A session has entries in the order of `kinds`. Each of their fields is an array
-- of its own, because an array of tuples is slow to build.
-- name: counts of sessions
WITH length(own_parts) + 4 + length({{listed pages}}) + length({{listed events}}) AS entries
SELECT is_current, kinds[kind_number] AS kind, any(entry_name) AS name, slot, by_person,
  groupArrayIf(who, is_somebody) AS people,
  sum(amount) AS amounts, sum(size) AS sizes, count() AS entry_count, sum(bounced) AS bounces, sum(duration) AS seconds,
  groupArrayIf(who, is_live) AS live
FROM {{sessions to count}}
ARRAY JOIN
  arrayResize(arrayConcat(arrayWithConstant(length(own_parts), 1), [2, 3, 4, 5], arrayWithConstant(length({{listed pages}}), 6)),
    entries, 7) AS kind_number,
  arrayConcat({{parts' hosts}}, ['', {{listed origins}}, {{listed entry}}, {{listed exit}}],
    {{listed pages}}, {{listed events}}) AS entry_name,
  arrayResize(arrayPushBack({{parts' slots}}, first_slot), entries) AS slot,
  arrayResize(arrayConcat({{parts' views}}, [views > 0, views, views > 0, views > 0]), entries, 1) AS amount,
  arrayResize({{parts' sizes}}, entries) AS size,
  arrayResize({{parts' person flags}}, entries) AS by_person
WHERE (is_current OR slot > 0) AND {{session is kept}}
GROUP BY is_current, kind_number, cityHash64(entry_name), slot, by_person, amount > 0

-- The same without filters. Reading many stored parts again is faster than collecting them in the sessions' arrays.
-- Only errors can stand for nobody, so visits need no test for that.
-- name: counts of many parts
SELECT is_current, kinds[kind_number] AS kind, any(entry_name) AS name, slot, 0 AS by_person, groupArray(who) AS people,
  sum(amount) AS amounts, 0 AS sizes, count() AS entry_count, sum(bounced) AS bounces, sum(duration) AS seconds,
  groupArrayIf(who, is_live) AS live
FROM all_sessions
ARRAY JOIN [2, 3, 4, 5] AS kind_number, ['', {{listed origins}}, {{listed entry}}, {{listed exit}}] AS entry_name,
  [first_slot, 0, 0, 0] AS slot, [1, views, 1, 1] AS amount
WHERE views > 0 AND (is_current OR slot > 0)
GROUP BY is_current, kind_number, cityHash64(entry_name), slot
UNION ALL
SELECT recent AS is_current, 'parts' AS kind, site AS name, interval_of(began, if(recent, first_day, earlier_day)) + 1 AS slot,
  sender_kind, groupUniqArrayIf(person, NOT nobody) AS people, sumIf(part_size, viewed) AS amounts,
  sum(part_size) AS sizes, 0 AS entry_count, 0 AS bounces, 0 AS seconds, [] AS live
FROM tracked
WHERE device_type != '$crawler' AND {{profile is kept}}
GROUP BY recent, site, slot, sender_kind, viewed
{{and pages and events}}
-- name: counts of pages and events
UNION ALL
SELECT 1 AS is_current, if(viewed, 'pages', 'events') AS kind, name, 0 AS slot, 0 AS by_person,
  groupArrayIf(person, NOT nobody) AS people, count() AS amounts, 0 AS sizes, 0 AS entry_count, 0 AS bounces, 0 AS seconds,
  [] AS live
FROM (
  SELECT person, nobody, viewed, if(viewed, pages, names) AS items FROM tracked
  WHERE recent AND device_type != '$crawler' AND {{profile is kept}}{{and if viewed}}{{and unless viewed}})
ARRAY JOIN items AS name
GROUP BY viewed, name

-- Rules out most sessions before they are built. Those with a matching view stay. If that person may have a session
-- without a view, all their sessions stay, to decide which visit its events belong to. The key of a `timed` part can be
-- that of everybody with the same browser.
-- name: of a person who may pass
if(timed, stream, session_key) IN (
  SELECT arrayJoin(if(arrayUniq(all_keys) = arrayUniq(visit_keys), passing_keys, all_keys))
  FROM (
    SELECT groupArray(if(timed, stream, session_key) AS own_key) AS all_keys,
      groupArrayIf(own_key, viewed AND NOT timed) AS visit_keys,
      groupArrayIf(own_key, viewed AND {{view passes}}) AS passing_keys
    FROM {{rows}}
    WHERE device_type != '$crawler'
    GROUP BY person
    HAVING notEmpty(passing_keys)))

-- name: entry is in time
began >= toDateTime64(toDateTime(earlier_day, zone), 6) AND began < toDateTime64(until, 6)

-- The fields of the arrays and tuples above. An alias for each would add to the time that planning takes.
-- name: campaign field
fields[4]
-- name: device field
fields[6]
-- name: browser field
fields[7]
-- name: system field
fields[8]
-- name: parts' hosts
own_parts.1
-- name: parts' slots
own_parts.2
-- name: parts' views
own_parts.3
-- name: parts' sizes
own_parts.4
-- name: parts' person flags
own_parts.5
