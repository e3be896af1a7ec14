-- The session table. docs/internals/session-table.md explains the design.

-- A state row holds this in first_id. Raise it when the definition of a part changes, to rebuild the table.
-- EVENT_PARTS_VIEW has the same number.
-- name: edition
7

-- name: own state
FROM tallyman.sessions_v1 WHERE project = {{project}} AND is_state = 1
-- name: own parts
FROM tallyman.sessions_v1 WHERE project = {{project}} AND is_state = 0
-- name: own events
FROM tallyman.events_v2 WHERE project = {{project}}

-- Whether a part is out of date, or an event has no part.
-- name: stale
(received_at >= fromUnixTimestamp64Milli(toInt64({{until}})){{in stale ranges}})

-- name: in a stale range
received_at < fromUnixTimestamp64Milli(toInt64({{until}})) AND {{stale}}

-- The view or a row policy selects the project.
-- name: current parts
SELECT {{part columns}} FROM {{view}} WHERE NOT {{stale}}{{if replicated}}{{and is wanted}}
{{if incomplete}}

-- A query can run on a replica that lags behind the one that made the plan. It then fails.
-- name: replica is current
NOT throwIf((SELECT count() FROM q_columns.session_parts
  WHERE received_at < fromUnixTimestamp64Milli(toInt64({{until}}))) != {{parts before}})

-- The events that no part stands for, as parts of their own.
-- name: and unstored events
UNION ALL
({{event parts}} WHERE {{stale}}{{and is wanted}})

-- Rows that were inserted after a block are on the local disk, or in a part whose name has a later block. Conditions
-- on these two need no file, so they keep a search for changes out of the cold tier's bucket.
-- name: last block of the part
toUInt64OrZero(splitByChar('_', _part)[3])

-- A search by `inserted_at` alone opens every day's part. Only within one numbering do later inserts get higher blocks.
-- name: may be newer than the state
({{last block of the part}} > state.block OR ({{local}} AND state.numbering != {{present numbering}}))

-- Later times are from before the clock was set back. Such a row would count as changed again and again, and such a
-- state would miss changes. The margin allows for replicas' clocks.
-- name: present
toUInt64(toUnixTimestamp64Milli(now64(3)) + 5000)

-- name: month of the partition
if(is_state, 0, toYYYYMM(received_at))
-- name: first month in doubt
toYYYYMM(toDateTime64(arrayMin(arrayPushBack(arrayMap(hour -> toInt64(hour) * 3600, state.hours),
  intDiv(state.until_ms, 1000))), 0, 'UTC'))

-- No event of the period arrived before the day `first_arrival`. The parts of the months before `first_month` are
-- all stored and valid, and the job does not add to them. So they are counted by the partition key, which reads no file.
-- name: plan
WITH
  (SELECT CAST((max(version), toUnixTimestamp64Milli(argMax(received_at, version)), argMax(checked_ms, version),
      argMax(part_count, version), argMax(stale_hours, version), argMax(first_id, version), argMax(last_id, version),
      argMax(sender, version)),
    'Tuple(version UInt64, until_ms Int64, checked_ms UInt64, parts UInt64, hours Array(UInt32), edition UInt64, block UInt64, numbering UInt64)')
    {{own state}}) AS state,
  fromUnixTimestamp64Milli(state.until_ms) AS stored_until,
  (SELECT groupUniqArray(toRelativeHourNum(received_at))
    {{own events}} AND received_at < stored_until AND inserted_at BETWEEN state.checked_ms AND {{present}}
    AND {{may be newer than the state}}) AS changed_hours,
  arrayFilter(hour -> hour > 0, groupUniqArray(if({{unwanted}}, toRelativeHourNum(received_at), 0))) AS unwanted_hours,
  arrayDistinct(arrayConcat(state.hours, changed_hours, unwanted_hours)) AS hours,
  length(hours) > {{hours max}} AS too_many,
  (SELECT (sum(part_size), minOrNull(received_at)) {{own parts}} AND {{began in period}}) AS period,
  {{first month}} AS first_month,
  (SELECT count() FROM tallyman.sessions_v1 WHERE cityHash64(project) = cityHash64({{project}})
    AND {{month of the partition}} BETWEEN 1 AND first_month - 1) AS earlier_parts,
  earlier_parts
    + countIf(received_at < stored_until AND (empty(state.hours) OR NOT has(state.hours, toRelativeHourNum(received_at)))) AS counted
SELECT state.version AS last_version, state.numbering AS numbering,
  if(too_many, toInt64(arrayMin(hours)) * 3600000, state.until_ms) AS until_ms,
  if(too_many, '', arrayStringConcat(hours, ',')) AS stale,
  earlier_parts + countIf(received_at < stored_until) AS parts_before,
  toUInt8(counted = state.parts AND (state.version = 0 OR state.edition = {{edition}})
    AND state.checked_ms <= {{present}}) AS intact,
  toUInt8(notEmpty(hours) OR earlier_parts + count() > counted) AS needs_repair,
  toUInt8(notEmpty(hours) OR (SELECT count() {{own events}} AND received_at >= stored_until
    AND timestamp >= toDateTime64({{since}}, 6) AND timestamp < toDateTime64({{before}}, 6)) > 0) AS incomplete,
  period.1 AS event_total,
  toInt32(toDate32(least(ifNull(period.2, stored_until), stored_until,
    if(empty(hours), stored_until, toDateTime64(arrayMin(hours) * 3600, 3, 'UTC'))))) AS first_arrival,
  toUInt64(getSetting('max_threads')) AS threads
{{own parts}} AND {{month of the partition}} >= first_month
SETTINGS final = 0{{no condition cache}}

-- Narrows the plan's stale hours to the slices that have changed. A slice is the hour, and the milliseconds within it
-- at which it begins and ends. An hour without a slice in the result is stale as a whole. A part has the start of its
-- slice in checked_ms, and a state has its stale slices in `offsets`.
-- name: stale slices
WITH
  (SELECT CAST((any(checked_ms), any(last_id), any(sender), any(stale_hours), any(offsets)),
      'Tuple(checked_ms UInt64, block UInt64, numbering UInt64, hours Array(UInt32), slices Array(UInt32))')
    {{own state}} AND version = {{last version}}) AS state,
  (SELECT arraySort(arrayDistinct(arrayConcat(groupUniqArray(toInt64(checked_ms)),
      arrayFlatten(arrayMap(hour -> [toInt64(hour) * 3600000, toInt64(hour + 1) * 3600000], [{{hours}}])))))
    {{own parts}} AND toRelativeHourNum(received_at) IN ({{hours}})) AS bounds,
  (SELECT groupUniqArray({{hours max}} + {{slices max}} + 1)(roundDown(toUnixTimestamp64Milli(received_at), bounds))
    {{own events}} AND toRelativeHourNum(received_at) IN ({{hours}})
    AND received_at < fromUnixTimestamp64Milli(toInt64({{until}})) AND inserted_at BETWEEN state.checked_ms AND {{present}}
    AND {{may be newer than the state}}) AS starts,
  arrayMap(start -> [toUInt32(intDiv(start, 3600000)), toUInt32(start % 3600000),
    toUInt32(bounds[indexOf(bounds, start) + 1] - start + start % 3600000)], starts) AS changed,
  arrayMap(i -> arraySlice(state.slices, i, 3), range(1, length(state.slices), 3)) AS saved,
  arrayConcat(arrayFilter(hour -> NOT arrayExists(slice -> {{slice's hour}} = hour, saved), state.hours),
    arrayMap(slice -> {{slice's hour}}, arrayFilter(slice -> {{slice's length}} = 3600000, changed))) AS whole_hours,
  arrayFilter(slice -> NOT has(whole_hours, {{slice's hour}}), arrayDistinct(arrayConcat(saved, changed))) AS slices
SELECT if(length(starts) > {{hours max}} + {{slices max}} OR length(slices) > {{slices max}}, '',
  arrayStringConcat(arrayFlatten(slices), ',')) AS stale
SETTINGS final = 0, {{in the background}}{{no condition cache}}
-- name: slice's hour
slice[1]
-- name: slice's length
slice[3] - slice[2]

-- Has a row if a view has no session ID.
-- name: timed event
SELECT 1 AS n {{own events}} AND empty(session_id) AND ({{is a view}}){{and is unstored}} LIMIT 1 SETTINGS final = 0
-- name: timed part or event
(SELECT 1 AS n {{own parts}} AND timed AND viewed LIMIT 1) UNION ALL ({{timed event}})

-- name: began in period
began >= toDateTime64({{since}}, 6) AND began < toDateTime64({{before}}, 6)

-- The count comes from the primary key alone. State rows have no time, and so are not in it.
-- name: estimate
WITH (SELECT count() FROM tallyman.sessions_v1 WHERE project = {{project}} AND {{began in period}}) AS parts
SELECT toUInt64(parts * ifNotFinite(avg(part_size), 0)) AS total,
  toUInt64(parts * ifNotFinite(avg({{matches}}), 0)) AS matching
FROM (SELECT type, names, part_size {{own parts}} AND {{began in period}} LIMIT 100000)

-- The next project, in the order of their names, that has enough new events, a change to stored ones, or
-- a state of another edition or numbering. No index can serve a joined column, so the earliest times of all states narrow the events
-- first. New and changed ones are found by different indexes, which one condition with OR would not use.
-- name: next project
WITH states AS (
    SELECT project, argMax(received_at, version) AS stored_until, argMax(checked_ms, version) AS checked
    FROM tallyman.sessions_v1 WHERE is_state = 1 AND project > {{project}} GROUP BY project),
  (SELECT CAST((count(), toUnixTimestamp64Milli(min(stored_until)), min(checked)),
    'Tuple(projects UInt64, until_ms Int64, checked_ms UInt64)') FROM states) AS earliest
SELECT project AS value
FROM (
  SELECT project
  FROM (
    SELECT project, received_at {{events of later projects}}
      AND (project NOT IN (SELECT project FROM states) OR received_at >= fromUnixTimestamp64Milli(earliest.until_ms))) AS e
  LEFT ANY JOIN states USING (project)
  WHERE received_at >= stored_until
  GROUP BY project HAVING count() >= {{rows min}}
  UNION ALL
  SELECT DISTINCT project
  FROM (
    SELECT project, received_at, inserted_at {{events of later projects}}
      AND earliest.projects > 0 AND inserted_at BETWEEN earliest.checked_ms AND {{present}}) AS e
  LEFT ANY JOIN states USING (project)
  WHERE received_at < stored_until AND inserted_at >= checked
  UNION ALL
  SELECT project FROM tallyman.sessions_v1
  WHERE project > {{project}} AND is_state = 1
  GROUP BY project
  HAVING notEmpty(argMax(stale_hours, version)) OR argMax(first_id, version) != {{edition}}
    OR argMax(checked_ms, version) > {{present}} OR argMax(sender, version) != {{numbering}})
ORDER BY project
LIMIT 1
SETTINGS final = 0, {{in the background}}, join_use_nulls = 0{{no condition cache}}
-- name: events of later projects
FROM tallyman.events_v2 WHERE project > {{project}} AND ({{local}} OR {{last block of the part}} > {{block}})

-- name: next stored project
SELECT project AS value FROM tallyman.sessions_v1 WHERE project > {{project}} AND ({{scope}})
GROUP BY project ORDER BY project LIMIT 1

-- Parts of another edition are never read, and are not damage.
-- name: comparable projects
SELECT DISTINCT project FROM tallyman.sessions_v1 WHERE project != '' AND ({{scope}})
  AND project NOT IN (SELECT project FROM tallyman.sessions_v1 WHERE is_state = 1 AND first_id != {{edition}})
-- name: projects to verify
{{comparable projects}} ORDER BY project

-- Counts all projects at once. A pending change could cancel out a difference, so its project is listed too.
-- name: projects to count
WITH states AS (
  SELECT project, argMax(received_at, version) AS stored_until, argMax(checked_ms, version) AS checked,
    argMax(last_id, version) AS block, notEmpty(argMax(stale_hours, version)) AS in_repair
  FROM tallyman.sessions_v1 WHERE is_state = 1 GROUP BY project)
{{comparable projects}} AND project IN (
  SELECT project FROM (
    SELECT project, toInt64(sum(part_size)) AS events FROM tallyman.sessions_v1 WHERE is_state = 0 GROUP BY project
    UNION ALL
    SELECT project, -toInt64(count()) AS events
    FROM (SELECT project, received_at FROM tallyman.events_v2 FINAL
      WHERE project IN (SELECT project FROM states WHERE {{scope}})) AS e
    INNER JOIN states USING (project)
    WHERE received_at < stored_until GROUP BY project)
  GROUP BY project HAVING sum(events) != 0
  UNION ALL
  SELECT DISTINCT project
  FROM (SELECT project, received_at, inserted_at, {{last block of the part}} AS last_block, {{local}} AS is_local
    FROM tallyman.events_v2
    WHERE inserted_at >= (SELECT min(checked) FROM states WHERE project != '')
      AND ({{local}} OR {{last block of the part}} > (SELECT min(block) FROM states WHERE project != ''))) AS e
  INNER JOIN states USING (project)
  WHERE received_at < stored_until AND inserted_at >= checked AND (is_local OR last_block > block)
  UNION ALL
  SELECT project FROM states WHERE in_repair)
ORDER BY project
SETTINGS final = 0, {{in the background}}, do_not_merge_across_partitions_select_final = 1{{no condition cache}}

-- Where the next stretch of {{range}} ends, how many events it has, and where its later slices begin. While events
-- are arriving it stays two seconds behind them, since they do not arrive quite in order.
-- name: next stretch
WITH arraySort(groupArray(toUnixTimestamp64Milli(received_at))) AS times,
  length(times) = {{rows max}} OR maxIf(inserted_at, inserted_at <= {{present}}) + {{quiet ms}} <= toUnixTimestamp64Milli(now64(3)) AS settled,
  arrayMax(times) + if(settled, 1, -2000) AS end_ms,
  arrayMap(i -> concat(',', toString(greatest(times[i * {{slice rows}} + 1], 0))),
    range(1, toUInt32(round(length(times) / {{slice rows}})))) AS starts
SELECT end_ms, arrayCount(t -> t < end_ms, times) AS n, arrayStringConcat(starts) AS later_starts
FROM (SELECT received_at, inserted_at {{own events}} AND {{range}} ORDER BY received_at LIMIT {{rows max}})
SETTINGS final = 0, {{in the background}}

-- `properties` is most of the table, and is read only for an event without a country or a system, a view without a URL,
-- or a random ID. The subquery is a constant, so the column is left out where no event needs it.
-- name: events
(WITH (SELECT count() > 0 FROM (SELECT 1 {{own events}} AND {{range}}
    AND ({{$geoip_country_code}} = '' OR {{$os}} = '' OR {{may have a random ID}}
      OR ({{is a view}}) AND {{$current_url}} = '' AND {{$pathname}} = '') LIMIT 1)) AS needs_json
  SELECT * REPLACE (if(needs_json, properties, '') AS properties){{property columns}}
  FROM tallyman.events_v2 FINAL
  WHERE project = {{project}} AND is_deleted = 0 AND {{range}})

-- A part stays within a quarter of an hour, so it belongs to one day in every time zone, and within a
-- slice of an hour of arrival, which is what a repair replaces. The three rewrites of GROUP BY are off,
-- because here they only cost time for planning.
-- name: insert parts
INSERT INTO tallyman.sessions_v1 ({{part columns}}, version, checked_ms)
SELECT {{part key}},
  {{origins}}, min(received_at), min(began) AS earliest, max(ended),
  argMin(first_id, {{by beginning}} AS place), argMax(last_id, place), count(),
  groupArray(names[1]), groupArray(pathnames[1]), groupArray(pages[1]),
  arrayMap(t -> toUInt32(t - toUnixTimestamp64Micro(earliest)), groupArray(toUnixTimestamp64Micro(began))),
  argMin(referrer, place),
  argMin(first_url, place), argMax(last_url, place), argMin(first_page, place), argMax(last_page, place),
  {{version}}, slice_start
FROM ({{event parts}})
GROUP BY {{part key}}, {{from an ad}}, first_url = '', first_page = '', if(pages[1] = '', first_page, ''),
  floor(toUnixTimestamp64Micro(began) / 900000000),
  greatest(toInt64(toRelativeHourNum(received_at)) * 3600000,
    roundDown(toUnixTimestamp64Milli(received_at), CAST([0{{slice starts}}], 'Array(Int64)'))) AS slice_start
SETTINGS {{in the background}}, max_block_size = 8192, max_partitions_per_insert_block = 0,
  max_bytes_before_external_group_by = 268435456, do_not_merge_across_partitions_select_final = 1,
  insert_deduplicate = 0, optimize_aggregators_of_group_by_keys = 0, optimize_group_by_function_keys = 0,
  optimize_injective_functions_in_group_by = 0

-- Writes nothing if the project's rows have been removed since {{last version}}. It does not count the rows
-- of an insert that was given up and ended later, so those show as damage, as do old parts in the {{range}} that
-- was just repaired. It counts no part of an hour that has a stale slice.
-- name: insert state
INSERT INTO tallyman.sessions_v1 (project, is_state, first_id, last_id, sender, version, received_at, checked_ms,
  stale_hours, offsets, part_count)
SELECT {{project}}, 1, {{edition}}, {{block}}, {{numbering}}, {{version}}, fromUnixTimestamp64Milli(toInt64({{until}})),
  {{checked}}, [{{hours}}], [{{slices}}],
  countIf(is_state = 0 AND received_at < fromUnixTimestamp64Milli(toInt64({{until}}))
    AND NOT has(CAST([{{hours}}], 'Array(UInt32)'), toRelativeHourNum(received_at))
    AND (version = {{version}} OR (version <= {{last version}} AND NOT ({{range}}))))
FROM tallyman.sessions_v1
WHERE project = {{project}}
HAVING {{last version}} = 0 OR countIf(is_state = 1 AND version = {{last version}}) > 0

-- name: obsolete
project = {{project}} AND if(is_state, version < {{last version}}, {{stale}})

-- Old states do no harm, so they are deleted only once there are many.
-- name: next partition to repair
SELECT _partition_id AS value FROM tallyman.sessions_v1 WHERE {{obsolete}} AND _partition_id > '{{partition}}'
GROUP BY value HAVING min(is_state) = 0 OR count() > 100
ORDER BY value LIMIT 1

-- name: delete on replicas
ALTER TABLE tallyman.sessions_v1 DELETE IN PARTITION ID '{{partition}}' WHERE {{obsolete}}
SETTINGS mutations_sync = 0
-- name: obsolete rows
SELECT count() AS n FROM tallyman.sessions_v1 WHERE {{obsolete}} AND _partition_id = '{{partition}}'

-- Without replication, a mutation visits every project's files even if it names a partition. So it runs in a table
-- that has only this partition. ATTACH and REPLACE make hard links, and copy no data.
-- name: create repair table
CREATE TABLE tallyman.sessions_v1_repair AS tallyman.sessions_v1
-- name: fill repair table
ALTER TABLE tallyman.sessions_v1_repair ATTACH PARTITION ID '{{partition}}' FROM tallyman.sessions_v1
-- name: delete in repair table
ALTER TABLE tallyman.sessions_v1_repair DELETE WHERE {{obsolete}} SETTINGS mutations_sync = 1
-- name: replace from repair table
ALTER TABLE tallyman.sessions_v1 REPLACE PARTITION ID '{{partition}}' FROM tallyman.sessions_v1_repair
-- name: drop repair table
DROP TABLE IF EXISTS tallyman.sessions_v1_repair SYNC SETTINGS max_table_size_to_drop = 0

-- name: next partition to drop
SELECT _partition_id AS value FROM tallyman.sessions_v1 WHERE ({{scope}}) AND _partition_id > '{{partition}}'
GROUP BY value ORDER BY value LIMIT 1
-- name: drop partition
ALTER TABLE tallyman.sessions_v1 DROP PARTITION ID '{{partition}}' SETTINGS max_partition_size_to_drop = 0

-- The two measures of {{rows}}, which are the stored parts or the events that they stand for.
-- name: checksum
SELECT sum(cityHash64({{part key}}, origins, name, pathname, page, toUnixTimestamp64Micro(began) + delay)) DIV 4 AS n
FROM {{rows}}
ARRAY JOIN names AS name, pathnames AS pathname, pages AS page, offsets AS delay
-- name: count
SELECT {{size}} AS n FROM {{counted rows}}
-- name: current events
tallyman.events_v2 FINAL WHERE project = {{project}} AND {{range}}
SETTINGS {{in the background}}, do_not_merge_across_partitions_select_final = 1

-- Compiling the job's repeated statements would cost an external server more than it saves.
-- name: in the background
max_threads = 1, compile_expressions = 0, compile_aggregate_expressions = 0, compile_sort_description = 0
