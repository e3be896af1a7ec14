-- The table of visits. docs/internals/visit-table.md explains the design. Other names are those of derived.sql.

-- A row is what one person did in one session on one day. The columns from `referrer` to `os` are those of its first
-- view. `pages` and `hosts` have an element for each view, and `names` one for each other event.
-- `level >= n` selects one person in 2^n. `links_version` is that of the newest link between IDs when the day was built,
-- and `built_ms` tells one build of a day from another.
--
-- A day is one ClickHouse part, so it is whole or missing. No number of broken parts keeps a server from starting.
-- Its granules are large, because each one repeats the dictionaries of its columns.
-- A physical erasure waits for replaced parts to go, and by default a server looks for them only every 30 to 300 seconds.
-- name: create table
CREATE TABLE IF NOT EXISTS tallyman.visits_v1 (
  project LowCardinality(String),
  day Date,
  level UInt8,
  start DateTime('UTC') CODEC(Delta, LZ4),
  who UInt64 CODEC(LZ4),
  session_key UInt64 CODEC(LZ4),
  is_somebody UInt8,
  is_person UInt8,
  is_daily UInt8,
  views UInt32,
  size UInt32,
  seconds UInt32,
  bounced UInt8,
  referrer LowCardinality(String),
  channel LowCardinality(String),
  origin LowCardinality(String),
  utm_source LowCardinality(String),
  utm_medium LowCardinality(String),
  utm_campaign LowCardinality(String),
  country LowCardinality(String),
  device_type LowCardinality(String),
  browser LowCardinality(String),
  os LowCardinality(String),
  entry_path LowCardinality(String),
  exit_path LowCardinality(String),
  pages Array(LowCardinality(String)),
  hosts Array(LowCardinality(String)),
  names Array(LowCardinality(String)),
  stamp UInt64,
  rules UInt64,
  links_version UInt64,
  built_ms UInt64)
ENGINE = MergeTree()
PARTITION BY (cityHash64(project), day)
ORDER BY (project, level, start)
SETTINGS index_granularity = 32768, fsync_after_insert = 1, fsync_part_directory = 1, old_parts_lifetime = 1,
  cleanup_delay_period = 3, max_cleanup_delay_period = 3, cleanup_delay_period_random_add = 1,
  remove_empty_parts = 1, max_suspicious_broken_parts = 1000000, max_suspicious_broken_parts_bytes = 1000000000000000
COMMENT '{{edition}}'

-- Indexes are hidden as in the other views (views.h).
-- name: create view
CREATE VIEW IF NOT EXISTS q_columns.visits_v1 {{definer}}AS
WITH (SELECT {{strict}}) AS strict
SELECT * REPLACE (
  if(strict, identity(project), project) AS project,
  if(strict, identity(day), day) AS day,
  if(strict, identity(level), level) AS level,
  if(strict, identity(start), start) AS start)
FROM (SELECT * FROM tallyman.visits_v1 WHERE 1{{own project}})

-- The edition is a hash of this text.
-- name: definitions
{{create table}} {{create view}} {{stamps}} {{stage day}}
-- name: other editions
SELECT count() AS n FROM system.tables WHERE database = 'tallyman' AND name = 'visits_v1' AND comment != '{{edition}}'

-- name: catalog
SELECT countIf(name != 'sessions_v1') AS n, sumIf(ifNull(total_rows, 0), name = 'sessions_v1') AS session_rows
FROM system.tables WHERE database = 'tallyman' AND name IN ('sessions_v1', 'visits_v1', 'visits_v1_staging')

-- name: read stamps
SELECT sum(cityHash64(project, day, stamp, rules, links_version, built_ms)) AS n FROM tallyman.visits_v1
SETTINGS {{in the background}}

-- name: projects
SELECT project, max(is_large) AS is_large FROM (
  SELECT project, sum(part_size) >= {{events min}} AS is_large FROM tallyman.sessions_v1 GROUP BY project HAVING is_large
  UNION ALL
  SELECT DISTINCT project, 0 AS is_large FROM tallyman.visits_v1)
GROUP BY project
SETTINGS {{in the background}}

-- ---- A project's days ----

-- name: own rows
FROM tallyman.visits_v1 WHERE project = {{project}}
-- name: own links
FROM tallyman.person_ids_v1 WHERE project = {{project}}

-- name: from the first day
toDateTime64(toDateTime(toDate({{first day}}), {{zone}}), 6)
-- name: after the last day
toDateTime64(toDateTime(toDate({{last day}}) + 1, {{zone}}), 6)
-- name: stored parts of the days
{{own parts}} AND NOT {{stale}} AND began >= {{from the first day}} AND began < {{after the last day}}

-- The events of the days that have no part. Every insert from before {{before}} has ended, and later ones are left out.
-- Otherwise rows could have an event that their stamp lacks, and its deletion would go unnoticed.
-- name: range
{{stale}} AND timestamp >= {{from the first day}} AND timestamp < {{after the last day}}
  AND inserted_at NOT BETWEEN {{before}} AND {{present}}

-- A part is never changed, only replaced by one of a later version. Stamps have 62 bits.
-- name: stamps
SELECT day, intDiv(sum(hash), 4) AS stamp, sum(size) AS events, sumIf(size, NOT stored) AS unstored
FROM (
  SELECT toDate(began, {{zone}}) AS day, intHash64(version + first_id) AS hash, part_size AS size, 1 AS stored
  {{stored parts of the days}}
  UNION ALL
  SELECT toDate(timestamp, {{zone}}) AS day, cityHash64(uuid, revision, inserted_at) AS hash, 1 AS size, 0 AS stored
  FROM tallyman.events_v2 FINAL WHERE project = {{project}} AND is_deleted = 0 AND {{range}})
GROUP BY day

-- name: stamp of a day
SELECT stamp, events, unstored, (SELECT max(version) {{own links}}) AS links_version FROM ({{stamps}})
SETTINGS {{settings}}

-- For each day, how many of its IDs have been linked since its build. Other links change none of its rows.
-- To bound the join's memory, this counts one in `share` IDs.
-- name: relinked IDs
WITH (SELECT 1 + intDiv(count(), 200000) {{own links}}) AS share
SELECT day, share * count() AS relinked
FROM (
  SELECT DISTINCT day, sender, linked_version
  FROM (
    SELECT toDate(began, {{zone}}) AS day, sender {{stored parts of the days}} AND sender % share = 0
    UNION ALL
    SELECT toDate(timestamp, {{zone}}) AS day, cityHash64(distinct_id) AS sender
    {{own events}} AND {{range}} AND sender % share = 0) AS senders
  INNER JOIN (
    SELECT cityHash64(distinct_id) AS sender, max(version) AS linked_version
    {{own links}} AND sender % share = 0 GROUP BY sender) AS latest USING (sender)) AS linked
INNER JOIN (SELECT day, any(links_version) AS built_version {{own rows}} GROUP BY day) AS built USING (day)
WHERE linked_version > built_version
GROUP BY day

-- A removed link no longer has its ID, so its days are found by the person. A user who returns gets the same person_id
-- again, so the sign of a deletion is that none of the person's links is as old as the row.
-- name: rows of deleted persons
WITH (SELECT 1 + intDiv(count(), 200000) {{own links}}) AS share
SELECT day, share * count() AS relinked
FROM (SELECT day, who, links_version {{own rows}} AND who % share = 0) AS built
INNER JOIN (
  SELECT who, min(linked_version) AS oldest_version
  FROM (
    SELECT cityHash64(person_id) AS who, version AS linked_version
    FROM tallyman.person_ids_v1 FINAL WHERE project = {{project}} AND is_deleted = 0 AND who % share = 0
    UNION ALL
    SELECT cityHash64(person_id) AS who, bitNot(toUInt64(0)) AS linked_version
    FROM tallyman.persons_v1 WHERE project = {{project}} AND who % share = 0)
  GROUP BY who) AS linked USING (who)
WHERE oldest_version > links_version
GROUP BY day

-- Before 26.7, a restart can load a replaced part again. Its day is then `mixed`, also once the parts have merged.
-- name: survey
SELECT toUInt16(day) AS number, max(stamp) AS stamp, max(events) AS events, max(unstored) AS unstored,
  max(held_stamp) AS held_stamp, max(held_rules) AS held_rules, max(held_rows) AS rows, max(new_links) AS links,
  max(is_mixed) AS mixed
FROM (
  SELECT day, stamp, events, unstored, 0 AS held_stamp, 0 AS held_rules, 0 AS held_rows, 0 AS new_links, 0 AS is_mixed
  FROM ({{stamps}})
  UNION ALL
  SELECT day, 0, 0, 0, any(stamp), any(rules), count(), 0, min(built_ms) != max(built_ms) {{own rows}} GROUP BY day
  UNION ALL
  SELECT day, 0, 0, 0, 0, 0, 0, relinked, 0 FROM ({{relinked IDs}})
  UNION ALL
  SELECT day, 0, 0, 0, 0, 0, 0, relinked, 0 FROM ({{rows of deleted persons}}))
GROUP BY day
ORDER BY day DESC
SETTINGS {{settings}}

-- ---- Building a day ----

-- name: create staging table
CREATE TABLE tallyman.visits_v1_staging AS tallyman.visits_v1

-- It follows `tracked` and `all_sessions` of traffic.sql. A part belongs to one day in every time zone, so no event is
-- lost or counted twice. The links are a scalar, so that they are read once. `opened` is 0 for each day's first session
-- without an ID, so the day is part of such a session's key.
-- name: stage day
INSERT INTO tallyman.visits_v1_staging
WITH
all_parts AS (
  SELECT {{part columns}} {{stored parts of the days}}
  {{and unstored parts}}),
{{kept parts}}
links AS (
  SELECT link.1 AS sender, link.2 AS linked FROM (SELECT arrayJoin((
    SELECT groupArray((cityHash64(distinct_id), cityHash64(person_id)))
    FROM tallyman.person_ids_v1 FINAL
    WHERE project = {{project}} AND is_deleted = 0 AND cityHash64(distinct_id) IN (
      SELECT sender {{stored parts of the days}}
      UNION ALL
      SELECT cityHash64(distinct_id) {{own events}} AND {{range}}))) AS link)),
tracked AS (
  SELECT *, if(linked = 0, sender, linked) AS actor, {{stands for nobody}} AS nobody,
    intHash64(actor + 2 * nobody) + session_key AS stream
  FROM sourced_parts LEFT ANY JOIN links USING (sender))
SELECT {{project}}, toDate({{first day}}), least(bitCount(bitXor(who, who - 1)) - 1, 12), started_at, who, shared_key,
  is_somebody, is_person, is_daily, pageview_count, size, duration, bounced,
  {{origin's owner}}, if(pageview_count > 0, {{channel}}, ''), origin, utm_source, utm_medium,
  fields[4], {{country code}}, fields[6], fields[7], fields[8], entry_path, exit_path, seen, sites, sent,
  {{stamp}}, {{rules}}, {{links version}}, {{before}}
FROM (
  SELECT *, first_origins AS origins, CAST(if(pageview_count > 0, first_origins, '[]'), 'Array(String)') AS fields,
    toLowCardinality(fields[1]) AS origin, toLowCardinality(fields[2]) AS utm_source,
    toLowCardinality(fields[3]) AS utm_medium, fields[5] AS country
  FROM (
    SELECT any(actor) AS who, NOT any(nobody) AS is_somebody, max(by_person > 0 AND NOT nobody) AS is_person,
      any({{is an unclaimed daily ID}}) AS is_daily, {{session figures}},
      any(if(timed, cityHash64(stream, opened, toDate({{first day}})), session_key)) AS shared_key,
      sum(part_size) AS size,
      argMinIf(toString(origins), by_beginning, viewed) AS first_origins,
      groupArrayArrayIf(pages, viewed) AS seen,
      groupArrayArrayIf(arrayWithConstant(length(pages), toString(site)), viewed) AS sites,
      groupArrayArrayIf(names, NOT viewed) AS sent
    FROM {{rows with sessions}}
    WHERE device_type != '$crawler'
    GROUP BY stream + intHash64(opened)))
SETTINGS {{settings}}, max_bytes_before_external_group_by = 268435456, max_insert_threads = 1,
  min_insert_block_size_rows = 1000000000, min_insert_block_size_bytes = 0, insert_deduplicate = 0
-- name: unstored parts
UNION ALL ({{event parts}})
-- name: rows
tracked
-- name: times of rows
tracked
-- name: stream
stream

-- name: count staged rows
SELECT count() AS n FROM tallyman.visits_v1_staging

-- name: partition
PARTITION tuple({{project's hash}}, toDate({{first day}}))
-- name: hash of the project
SELECT toString(cityHash64({{project}})) AS hash
-- name: replace day
ALTER TABLE tallyman.visits_v1 REPLACE {{partition}} FROM tallyman.visits_v1_staging

-- ---- Removing rows ----

-- name: drop day
ALTER TABLE tallyman.visits_v1 DROP {{partition}} SETTINGS max_partition_size_to_drop = 0
-- name: held days
SELECT DISTINCT toUInt16(day) AS number {{own rows}}
-- name: drop staging table
DROP TABLE IF EXISTS tallyman.visits_v1_staging SYNC SETTINGS max_table_size_to_drop = 0
-- name: drop view
DROP VIEW IF EXISTS q_columns.visits_v1
-- name: drop table
DROP TABLE IF EXISTS tallyman.visits_v1 SYNC SETTINGS max_table_size_to_drop = 0

-- A part that was replaced goes within seconds. One that was detached as broken stays.
-- name: leftover parts
SELECT (SELECT sum(parts - active_parts) FROM system.tables WHERE database = 'tallyman' AND name = 'visits_v1') AS replaced,
  (SELECT count() FROM system.detached_parts WHERE database = 'tallyman' AND table = 'visits_v1') AS detached

-- name: settings
final = 0, {{in the background}}, do_not_merge_across_partitions_select_final = 1{{no condition cache}}
