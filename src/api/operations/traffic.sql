-- The traffic report: two periods and all lists in one pass over the sessions, from `parts` (derived.sql).
-- The periods are the lists 'current' and 'previous', in which k is 0 for the totals and then counts the intervals.

-- name: traffic
{{kept parts}}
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

-- The parts of both periods. A person has another hash in each.
tracked AS (
  SELECT *, began >= toDateTime64(since, 6) AS recent,
    if(linked = 0, sender, linked) AS actor,
    actor + recent AS person,
    intHash64(person) + session_key AS stream
  FROM parts LEFT ANY JOIN links USING (sender)
  WHERE began >= toDateTime64(toDateTime(earlier_day, zone), 6) AND began < toDateTime64(until, 6)
    AND (recent OR began < toDateTime64(cut, 6)) AND (share = 1 OR actor % share = 0)),

-- One row for each session. A visit is a session with a view. It has the origin of its first view, and counts in the
-- interval of its first view that passes the filters.
all_sessions AS (
  WITH interval_of(began, if(recent, first_day, earlier_day)) + 1 AS slot,
    arrayFilter(page -> {{page passes}}, pages) AS passing_pages,
    viewed * {{host passes}} * length(passing_pages) AS passing_views
  SELECT any(recent) AS is_current, any(person) AS who, max(by_person) AS is_person, {{session figures}},
    min(by_beginning) AS start,
    max(viewed) AS is_visit,
    sum(passing_views) AS views,
    sum(part_size) AS events,
    minIf(slot, passing_views > 0) AS first_slot,
    sumMap([slot], [passing_views], [part_size], [by_person]) AS by_slot,
    argMinIf(origins, by_beginning, viewed) AS first_origins,
    groupArrayArrayIf(passing_pages, recent AND passing_views > 0) AS seen,
    groupArrayIf(site, recent AND passing_views > 0) AS sites,
    groupArrayIf(passing_views, recent AND passing_views > 0) AS site_views,
    groupArrayArrayIf(names, NOT viewed) AS sent,
    groupArrayArrayIf(arrayMap(delay -> addMicroseconds(began, delay), offsets), NOT viewed) AS sent_times,
    -- A minute allows for clocks that run ahead.
    max(ended >= toDateTime64(present - 300, 6) AND began < toDateTime64(present + 60, 6)) AS is_live,
    views > 0 AND argMinIf({{origin passes}}, by_beginning, viewed) AND {{ends pass}} AS passes
  FROM ({{rows with sessions}})
  WHERE device_type != '$crawler' AND {{profile is kept}}
  GROUP BY stream + intHash64(opened)),

-- For the filters, each event of a session without a view, such as a server's, becomes a row of its own. It belongs
-- to the person's latest visit that began before it or at the same time.
attributed AS (
  SELECT is_current, who, is_visit, views, first_slot, first_origins, entry_path, exit_path, bounced, duration,
    seen, sites, site_views, is_live, own_names AS sent,
    if(is_visit, all_by_person, own_names != ['$groupidentify']) AS is_person,
    if(is_visit, all_events, 1) AS events,
    interval_of(moment, if(is_current, first_day, earlier_day)) + 1 AS own_slot,
    if(is_visit, own_slots, ([own_slot], [0], [1], [is_person])) AS by_slot,
    sum(is_visit) OVER so_far AS visit,
    anyLastIf(passes, is_visit) OVER so_far AS visit_passes
  FROM (
    SELECT * EXCEPT (sent, sent_times, by_slot, is_person, events), is_person AS all_by_person, events AS all_events,
      moment, own_names, own_slots
    FROM all_sessions
    ARRAY JOIN if(is_visit, [started_at], sent_times) AS moment,
      if(is_visit, [sent], arrayMap(name -> [name], sent)) AS own_names,
      if(is_visit, [by_slot], arrayMap(name -> ([], [], [], []), sent)) AS own_slots)
  WINDOW so_far AS (PARTITION BY who ORDER BY moment, NOT is_visit, start ROWS UNBOUNDED PRECEDING)),
filtered_sessions AS (
  SELECT * FROM (SELECT *, {{events pass}} AS events_pass FROM attributed WHERE {{visit passes}})
  WHERE events_pass),

-- Each session adds entries to its period and to the lists.
entries AS (
  WITH if(is_current, 'current', 'previous') AS period,
    is_current * views AS listed_views,
    (list, item, amount) -> (list, item, 0, amount, 0, item != '$groupidentify' OR list != 'events') AS entry_of
  SELECT who, first_slot, bounced, duration, is_live,
    entry.1 AS list, entry.2 AS item, entry.3 AS k, entry.4 AS amount, entry.5 AS entry_events, entry.6 AS by_person,
    entry_events > 0 AND amount > 0 AND (k = 0 OR k = first_slot) AS begins
  FROM {{sessions to count}}
  ARRAY JOIN arrayConcat(
    [(period, '', 0, views, events, is_person),
      entry_of('origins', first_origins, listed_views),
      entry_of('entry_pages', entry_path, listed_views > 0),
      entry_of('exit_pages', exit_path, listed_views > 0)],
    arrayMap((slot, slot_views, slot_events, by_persons) -> (period, '', slot, slot_views, slot_events, by_persons > 0),
      by_slot.1, by_slot.2, by_slot.3, by_slot.4),
    arrayMap(page -> entry_of('pages', page, 1), seen),
    arrayMap((site, n) -> entry_of('hosts', site, n), sites, site_views),
    arrayMap(name -> entry_of('events', name, is_current), sent)) AS entry
  WHERE entry_events > 0 OR (amount > 0 AND item != '')),
counted AS (
  SELECT list, item, k, groupArrayIf(who, amount > 0 AND by_person) AS visitor_hashes, sum(amount) AS amounts,
    uniqExactIf(who, entry_events > 0 AND by_person) AS senders, sum(entry_events) AS all_events,
    countIf(begins) AS visits, countIf(begins AND bounced) AS bounces, sumIf(duration, begins) AS seconds,
    uniqExactIf(who, begins AND is_live) AS live
  FROM entries
  GROUP BY list, item, k
  UNION ALL
  -- Every interval has a row, also without events.
  SELECT list, '' AS item, k, [] AS visitor_hashes, 0 AS amounts, 0 AS senders, 0 AS all_events,
    0 AS visits, 0 AS bounces, 0 AS seconds, 0 AS live
  FROM (SELECT arrayJoin(['current', 'previous']) AS list)
  ARRAY JOIN range(if(list = 'current', interval_of(until - 1, first_day), interval_of(earlier_until - 1, earlier_day)) + 2)
    AS k),

-- There are few different origins, so they are split into their lists only now.
listed AS (
  WITH if(counted.list = 'origins', counted.item, '[]') AS origins,
    CAST(origins, 'Array(String)') AS fields,
    fields[1] AS origin, fields[2] AS utm_source, fields[3] AS utm_medium
  SELECT row.1 AS list, row.2 AS item, k, visitor_hashes, amounts, senders, all_events, visits, bounces, seconds, live
  FROM counted
  ARRAY JOIN if(counted.list != 'origins', [(counted.list, counted.item)], [
    ('referrers', {{origin's owner}}),
    ('sources', utm_source),
    ('mediums', utm_medium),
    ('campaigns', fields[4]),
    ('countries', fields[5]),
    ('devices', fields[6]),
    ('browsers', fields[7]),
    ('operating_systems', fields[8]),
    ('channels', {{channel}})]) AS row)

SELECT list,
  if(k = 0, label(item), start_of(k - 1, if(list = 'current', first_day, earlier_day))) AS value,
  uniqExactArray(visitor_hashes) * share AS visitors,
  sum(amounts) * share AS amount,
  sum(visits) * share AS session_count,
  sum(senders) * share AS person_count,
  sum(all_events) * share AS event_count,
  round(sum(bounces) / nullIf(sum(visits), 0), 4) AS bounce_rate,
  round(sum(seconds) / nullIf(sum(visits), 0), 2) AS session_seconds,
  if(running, sum(live) * share, NULL) AS live_visitors,
  if(list = 'previous', earlier_day, first_day) AS first_date,
  if(list = 'previous', earlier_last_day, last_day) AS last_date,
  if(list = 'previous' AND cut < earlier_until, formatDateTime(cut, '%F %T', zone), NULL) AS counted_until
FROM listed
WHERE list IN ('current', 'previous') OR item != ''
GROUP BY list, item, k
ORDER BY list, k, visitors DESC, amount DESC, item
LIMIT wanted BY list, k
