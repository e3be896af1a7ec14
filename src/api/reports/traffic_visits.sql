-- The traffic report on the table of visits, whose rows visit_days.sql describes. The result has the form of that of
-- traffic.sql. It has a SELECT for the totals, one for each list of views or events, and one for all other lists.
--
-- The WITH clause so far has the periods, and the days from `first_stored` to `last_stored` that may be read.
-- One person in `share` has at least `least_level`. Visitors are counted with arrayUniq, which is faster than uniqExact.

-- The server compares the row 'check' with what it knows of the days.
-- name: statement
toDateTime(earlier_day, zone) AS earlier_since
SELECT list,
  if(k = 0, label(item), start_of(k - 1, if(list = 'current', first_day, earlier_day))) AS value,
  people * share AS visitors, amounts * share AS amount, visits * share AS session_count,
  senders * share AS person_count, sizes * share AS event_count,
  round(bounces / nullIf(visits, 0), 4) AS bounce_rate,
  round(durations / nullIf(visits, 0), 2) AS session_seconds,
  if(list = 'previous', earlier_day, first_day) AS first_date,
  if(list = 'previous', earlier_last_day, last_day) AS last_date,
  if(list = 'previous' AND cut < earlier_until, formatDateTime(cut, '%F %T', zone), NULL) AS counted_until,
  partial_days_of(value, first_date, last_date) AS partial_days,
  has_shared_id, has_daily_ids, list_size{{and baseline figures}}
FROM (
{{rows}}
UNION ALL
SELECT 'check', concat(toString(count()), ' ', toString(sum(stamp + rules))), 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0
FROM q_columns.visits_v1 WHERE day BETWEEN first_stored AND last_stored) AS counted
{{and the baseline}}
ORDER BY list != 'check', list, k, visitors DESC, amount DESC, item

-- The baseline is the report without its goal, and has the divisors of the conversion rates.
-- name: joined baseline
LEFT ANY JOIN (SELECT list, item, k, people AS all_people, senders AS all_senders FROM ({{rows of the baseline}})) AS baseline
  USING (list, item, k)
-- name: baseline figures
all_people * share AS all_visitors, all_senders * share AS all_persons
-- name: no limit
4294967295

-- name: rows of the periods
  SELECT if(recent, 'current', 'previous') AS list, '' AS item, k, sum(people) AS people, sum(amounts) AS amounts,
    sum(visits) AS visits, sum(senders) AS senders, sum(sizes) AS sizes, sum(bounces) AS bounces,
    sum(durations) AS durations, max(has_shared_id) AS has_shared_id, max(has_daily_ids) AS has_daily_ids, 0 AS list_size
  FROM (
    {{totals}}
    UNION ALL
    -- Every interval has a row, also without events.
    SELECT recent, k, 0, 0, 0, 0, 0, 0, 0, 0, 0
    FROM (SELECT arrayJoin([0, 1]) AS recent)
    ARRAY JOIN range(if(recent, interval_of(until - 1, first_day), interval_of(earlier_until - 1, earlier_day)) + 2) AS k)
  GROUP BY recent, k

-- name: and a list
UNION ALL
SELECT '{{list}}', toString(item), 0, people, amounts, visits, 0, 0, bounces, durations, 0, 0, list_size
FROM (
  SELECT *, count() OVER () AS list_size FROM ({{counts}} GROUP BY item HAVING item != '')
  ORDER BY people DESC, amounts DESC, item
  LIMIT {{limit}})

-- A visit counts in the period and the interval in which it starts.
-- name: in the period
level >= least_level AND day BETWEEN toDate(since, zone_of_days) AND toDate(until - 1, zone_of_days)
  AND start >= since AND start < until
-- name: in both periods
level >= least_level AND day BETWEEN toDate(earlier_since, zone_of_days) AND toDate(until - 1, zone_of_days)
  AND start >= earlier_since AND start < until AND (start >= since OR start < cut)

-- k is 0 for a period's totals.
-- name: totals
SELECT recent, k, arrayUniq(groupArrayIf(who, passing > 0)) AS people, sum(passing) AS amounts, countIf(passing > 0) AS visits,
  arrayUniq(groupArrayIf(who, is_person)) AS senders, sum(size) AS sizes, sum(bounced) AS bounces,
  sumIf(seconds, passing > 0) AS durations, max(who = cityHash64('$posthog_cookieless')) AS has_shared_id,
  max(is_daily) AS has_daily_ids
FROM (
  SELECT start >= since AS recent, interval_of(start, if(recent, first_day, earlier_day)) + 1 AS k,
    {{passing views}} AS passing, who, is_person, is_daily, size, bounced, seconds
  FROM q_columns.visits_v1 WHERE {{in both periods}} AND {{row is kept}})
GROUP BY GROUPING SETS ((recent), (recent, k))

-- These lists read and filter the visits once. In each grouping set, the other lists' items are empty.
-- name: and lists of visits
UNION ALL
SELECT pair.1, pair.2, 0, people, if(endsWith(pair.1, '_pages'), visits, passing_sum) AS amounts, visits, 0, 0, bounces,
  durations, 0, 0, count() OVER (PARTITION BY pair.1)
FROM (
  SELECT arrayFirst(one -> one.2 != '', [{{pairs}}]) AS pair, arrayUniq(groupArray(who)) AS people,
    sum(passing) AS passing_sum, count() AS visits, sum(bounced) AS bounces, sum(seconds) AS durations
  FROM (
    SELECT *, {{passing views}} AS passing, page_group(entry_path) AS entry_page, page_group(exit_path) AS exit_page
    FROM q_columns.visits_v1 WHERE {{in the period}} AND {{passes}})
  GROUP BY GROUPING SETS ({{sets}}))
WHERE pair.1 != ''
ORDER BY people DESC, amounts DESC, pair.2
LIMIT {{limit}} BY pair.1

-- name: list of views
SELECT {{item}} AS item, count() AS amounts, arrayUniq(groupArray(who)) AS people,
  0 AS visits, 0 AS bounces, 0 AS durations
FROM q_columns.visits_v1 ARRAY JOIN pages AS page, hosts AS site
WHERE {{in the period}} AND {{origin passes}} AND {{ends pass}} AND {{page passes}} AND {{host passes}}{{and meets the goal}}

-- name: list of events
SELECT {{item}} AS item, count() AS amounts,
  if(item = '$groupidentify', 0, arrayUniq(groupArrayIf(who, is_somebody))) AS people,
  0 AS visits, 0 AS bounces, 0 AS durations
FROM q_columns.visits_v1 ARRAY JOIN names AS name
WHERE {{in the period}} AND {{row is kept}}

-- ---- Filters ----

-- name: passes
{{origin passes}} AND {{ends pass}} AND {{passing views}} > 0{{and meets the goal}}
-- name: meets the goal
arrayExists(page -> {{goal page passes}}, pages) != {{negated}}
-- name: views by page
arrayCount(page -> {{page passes}}, pages)
-- name: views by host
arrayCount(site -> {{host passes}}, hosts)
-- name: views by page and host
arrayCount((page, site) -> {{page passes}} AND {{host passes}}, pages, hosts)

-- A row without a view, such as a server's events, follows the first visit with its session ID, or else the person's
-- latest earlier visit. A scalar subquery runs only once; a join in each SELECT would take half as long again.
-- name: passes or follows
(({{passes}}) OR (views = 0 AND {{row key}} IN (SELECT arrayJoin(followers))))
-- name: row key
intHash64(who + is_somebody) + session_key + toUInt32(start)
-- name: followers
WITH
(SELECT (groupArray(who), groupArray(session_key)) FROM q_columns.visits_v1 WHERE {{in both periods}} AND views = 0)
  AS viewless,
(SELECT groupArrayIf(row_key, views = 0 AND if(by_id > 0, by_id = 2, by_time)) FROM (
  SELECT {{row key}} AS row_key, views,
    argMinIf(1 + passes, start, views > 0) OVER (PARTITION BY session_key, start >= since) AS by_id,
    anyLastIf(passes, views > 0) OVER (PARTITION BY who, is_somebody, start >= since ORDER BY start, views = 0) AS by_time
  FROM (
    SELECT who, is_somebody, session_key, start, views, {{passes}} AS passes FROM q_columns.visits_v1
    WHERE {{in both periods}}
      AND (who IN (SELECT arrayJoin(viewless.1)) OR session_key IN (SELECT arrayJoin(viewless.2)))))) AS followers
