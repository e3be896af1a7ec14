-- Trends, funnels and retention. Each reads `matched`, which has a row for each event or part of a
-- session. A result's columns are those of the response's rows, in order, and then value_count.

-- ---- The three sources ----

-- name: matched events
matched AS (
  SELECT {{actor}} AS actor, actor AS person, by_person, time, micros, value, {{condition names}}
  FROM (
    SELECT cityHash64(distinct_id) AS sender, {{by a person}} AS by_person, timestamp AS time,
      toUnixTimestamp64Micro(timestamp) AS micros, {{value}} AS value,
      {{conditions}}
    FROM events
    WHERE timestamp >= since AND timestamp < until AND ({{any condition}})) AS e
  {{join persons}}
  WHERE {{in the sample}}),

-- A condition is then the number of the part's events that meet it.
-- name: matched parts
matched AS (
  SELECT {{actor}} AS actor, actor AS person, by_person, began AS time, toUnixTimestamp64Micro(began) AS micros,
    {{value}} AS value,
    {{conditions}}
  FROM parts {{join persons}}
  WHERE {{in the period}} AND ({{any condition}})),

-- name: matched events of parts
matched AS (
  SELECT {{actor}} AS actor, actor AS person, by_person, began AS time, toUnixTimestamp64Micro(began) + delay AS micros,
    {{value}} AS value,
    {{conditions}}
  FROM parts {{join persons}}
  ARRAY JOIN names AS name, offsets AS delay{{and paths}}
  WHERE {{in the period}} AND ({{any condition}})),

-- ---- Trend ----

-- k is 0 for the totals. They are a row, and also columns of the next one, because the longest trend has no
-- rows to spare within the default limit. Without a breakdown, a row of zeros stands in for no events.
-- name: trend
counted AS (
  {{counts}}
  UNION ALL
  SELECT '', 0, 0, 0, 1 WHERE NOT {{broken down}}),
interval_of(until - 1, first_day) + 2 AS size,
chosen AS (
  SELECT value AS item, sumMap(map(toUInt32(k), n)) AS event_counts, sumMap(map(toUInt32(k), u)) AS person_counts,
    greatest(max(known_values), count() OVER ()) AS value_count
  FROM counted
  GROUP BY value
  ORDER BY person_counts[0] DESC, value
  LIMIT wanted)
SELECT label(item) AS value, if(k = 0, NULL, start_of(k - 1, first_day)) AS start,
  n * share AS event_count, u * share AS person_count, value_count,
  if(k = 1, all_n * share, NULL) AS total_events, if(k = 1, all_u * share, NULL) AS total_persons
FROM (
  SELECT item, value_count, event_counts[0] AS all_n, person_counts[0] AS all_u,
    filled(event_counts, size) AS ns, filled(person_counts, size) AS us
  FROM chosen)
ARRAY JOIN range(size) AS k, ns AS n, us AS u
WHERE k > 0 OR wanted * size <= 100000
ORDER BY all_u DESC, item, k

-- name: counts of all values
SELECT value, interval_of(time, first_day) + 1 AS k, sum(hits) AS n, uniqExactIf(person, by_person) AS u,
  0 AS known_values
FROM matched
GROUP BY value, k WITH ROLLUP
HAVING grouping(value) = 0

-- For a property that may have very many values: only the top ones get a series.
-- name: counts of the top values
SELECT value, cell.1 AS k, sum(cell.2) AS n, if(k = 0, any(total), sum(cell.3)) AS u, any(all_values) AS known_values
FROM (
  SELECT value, uniqExactIf(person, by_person) AS total, groupArray((slot, sent, by_person)) AS cells,
    count() OVER () AS all_values
  FROM (
    SELECT value, person, by_person, interval_of(time, first_day) + 1 AS slot, sum(hits) AS sent
    FROM matched
    GROUP BY value, person, by_person, slot)
  GROUP BY value
  ORDER BY total DESC, value
  LIMIT wanted)
ARRAY JOIN cells AS cell
GROUP BY GROUPING SETS ((value), (value, k))

-- ---- Funnel ----

-- `steps` has a bit for each step that an event matches, and the event becomes a row for each. The low byte
-- of its time orders those rows from the last step to the first, so that one event cannot complete two
-- steps, and orders simultaneous events by their first step.
-- name: funnel
[{{step names}}] AS step_names,
reached AS (
  SELECT argMinIf(value, micros, s = 0) AS first_value,
    windowFunnel({{window}} * 256000000 + 200)(toUInt64(micros * 256 + lowest * 16 + 15 - s), {{step tests}})
      AS level
  FROM (
    SELECT person, micros, value, bitPositionsToArray(steps) AS matches, matches[1] AS lowest
    FROM matched
    WHERE by_person)
  ARRAY JOIN matches AS s
  GROUP BY person
  HAVING level > 0
  UNION ALL
  SELECT '', 0 WHERE NOT {{broken down}}),
chosen AS (
  SELECT first_value AS item, sumForEach(arrayMap(n -> (level >= n) * people, arrayEnumerate(step_names))) AS counts,
    count() OVER () AS value_count
  FROM (SELECT first_value, level, count() AS people FROM reached GROUP BY first_value, level)
  GROUP BY item
  ORDER BY counts[1] DESC, item
  LIMIT wanted)
SELECT label(item) AS value, step, step_names[step] AS name, counts[step] * share AS person_count,
  round(100 * counts[step] / greatest(counts[1], 1), 1) AS percent, value_count
FROM chosen
ARRAY JOIN arrayEnumerate(counts) AS step
ORDER BY counts[1] DESC, item, step

-- ---- Retention ----

-- A period has at most 101 intervals, so the bits of one number hold those in which a person came back.
-- name: retention
people AS (
  SELECT {{first value}} AS first_value, minIf(i, started > 0) AS cohort,
    groupBitOrIf(bitShiftLeft(toUInt128(1), i), came_back > 0) AS returns
  FROM (SELECT person, micros, value, started, came_back, interval_of(time, first_day) AS i FROM matched WHERE by_person)
  GROUP BY person
  HAVING max(started) > 0),
cohorts AS (
  SELECT first_value AS item, cohort, sum(alike) AS members,
    sumMap(mapFromArrays(bitPositionsToArray(returns) AS seen, arrayWithConstant(length(seen), alike))) AS counts,
    sum(members) OVER (PARTITION BY item) AS total
  FROM (SELECT first_value, cohort, returns, count() AS alike FROM people GROUP BY first_value, cohort, returns)
  GROUP BY item, cohort),
ranked AS (
  SELECT item, cohort, members, counts, dense_rank() OVER (ORDER BY total DESC, item) AS place,
    uniqExact(item) OVER () AS value_count
  FROM cohorts)
SELECT label(item) AS value, start_of(cohort, first_day) AS start, members * share AS person_count,
  arrayMap(n -> n * share, arraySlice(filled(counts, interval_of(until - 1, first_day) + 1), cohort + 1)) AS returned,
  value_count
FROM ranked
WHERE place <= wanted
ORDER BY place, cohort

-- name: first value
argMinIf(value, micros, started > 0)
