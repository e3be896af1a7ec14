-- The working sets. docs/internals/working-sets.md explains the design. Parts, links and pauses are those of derived.sql.

-- ---- What a set was made from ----

-- A ClickHouse part never changes, so tables with the same parts have the same rows. `earlier` stands for everything
-- that an update keeps, and `latest` for what it reads again. The first list comes from the parts' metadata.
-- name: state
SELECT
  cityHash64(getMacro('{{start macro}}'), {{today}}, {{links are settled}},
    (SELECT sum(cityHash64(uuid, metadata_modification_time)) FROM system.tables WHERE {{is a source}}),
    (SELECT sum(cityHash64(_part)) FROM (
      SELECT _part, count() FROM tallyman.events_v2 WHERE _partition_id < {{today}} GROUP BY _part)),
    {{stored parts}}) DIV 2 AS earlier,
  sum(cityHash64(_part, events)) DIV 2 AS latest,
  sum(events) AS latest_events,
  toUInt64(getServerSetting('max_server_memory_usage')) AS engine_bytes
FROM (
  SELECT _part, count() AS events {{own events}} AND _partition_id >= {{today}} GROUP BY _part
  UNION ALL
  SELECT DISTINCT _part, 0 FROM tallyman.{{links table}} WHERE project = {{project}})
SETTINGS {{settings}}
-- name: parts of the session table
(SELECT sum(cityHash64(_part)) FROM (SELECT _part, count() FROM tallyman.sessions_v1 WHERE project = {{project}} GROUP BY _part))
-- name: is a source
database = 'tallyman' AND name IN ('events_v2', 'sessions_v1', '{{links table}}')
-- name: today
toString(toYYYYMMDD(toDate({{day number}})))

-- A lightweight UPDATE leaves the list of parts as it is. It needs this setting, which only an operator would add.
-- name: obstacles
SELECT count() + {{has too many events}} AS n
FROM system.tables WHERE {{is a source}} AND position(engine_full, 'enable_block_number_column') > 0
-- Its events would have stored parts if the session table were in order.
-- name: is a large project
((SELECT count() {{own events}}) > {{events max}})

-- ---- Building a set ----

-- The sources are the project's own views, so no dictionary has a value of another project. The rows are staged,
-- because the search for pauses mentions them twice. Both tables exist before any row is read, so a build that is
-- still running fails once they have been dropped.
-- name: build
USE q;
SET log_comment = {{project}}, max_memory_usage = {{build bytes}}, max_execution_time = 10, {{settings}};
CREATE TABLE {{staged}} ENGINE = Memory EMPTY AS SELECT *, toUInt64(0) AS linked FROM ({{event parts}});
CREATE TABLE {{table}} ENGINE = Memory EMPTY AS SELECT *, toInt64(0) AS opened FROM {{staged}};
INSERT INTO {{staged}}
{{person links}}
parts AS ({{source}})
SELECT {{part columns}}, linked FROM parts LEFT ANY JOIN links USING (sender);
INSERT INTO {{table}} SELECT {{part columns}}, linked, opened FROM {{rows with sessions}};
DROP TABLE {{staged}}

-- name: rows
(SELECT *, intHash64(if(linked = 0, sender, linked) + 2 * {{stands for nobody}}) + session_key AS stream FROM {{staged}})
-- name: times of rows
{{rows}}
-- name: stream
stream

-- name: and is wanted
 AND {{began in period}}
-- name: all events
{{event parts}} WHERE {{began in period}}
-- name: kept and latest parts
SELECT {{part columns}} FROM {{older table}} WHERE received_at < {{start of today}}{{and is wanted}}
UNION ALL
{{event parts}} WHERE received_at >= {{start of today}}{{and is wanted}}
-- name: start of today
toDateTime64({{day number}} * 86400, 3, 'UTC')

-- These rewrites take longer to plan than they save. Blocks that are inserted as they are need no copy.
-- name: settings
max_threads = 1, use_query_condition_cache = 0, query_plan_merge_expressions = 0, join_algorithm = 'hash',
optimize_extract_common_expressions = 0, optimize_aggregators_of_group_by_keys = 0, optimize_group_by_function_keys = 0,
optimize_injective_functions_in_group_by = 0, optimize_redundant_comparisons = 0,
min_insert_block_size_rows = 0, min_insert_block_size_bytes = 0

-- ---- Tidying ----

-- name: tables
SELECT name, toUInt64OrZero(splitByChar('_', name)[-1]) AS number, ifNull(total_rows, 0) AS rows, ifNull(total_bytes, 0) AS bytes
FROM system.tables WHERE database = '{{database}}'
