-- The catalog. Counts are exact. The names are chosen first, once, with one more to tell whether the list
-- goes on. Parsing JSON is the slow part, so only their properties are read, from a sample of each day
-- and of the events that arrived last.

-- This continues a WITH clause that defines earliest_day, days, skipped, wanted and search.
-- name: catalog
{{recent events}},
(SELECT groupArray((event, n, first, last, last_id)) FROM ({{chosen names}})) AS chosen,
totals AS (
  SELECT t.1 AS event, t.2 AS n, t.3 AS first, t.4 AS last
  FROM (SELECT arrayJoin(chosen) AS t)
  ORDER BY n DESC, event
  LIMIT wanted),
sampled AS (
  SELECT label AS event, properties
  FROM (SELECT {{label}} AS label, event_id, timestamp, properties FROM recent)
  WHERE label IN (SELECT event FROM totals)
  LIMIT {{sample per day}} BY label, toDate(timestamp), {{recency}}),
listed AS (
  SELECT event, arraySort(groupArrayIf((key, multiIf(kinds = 0, 'null', bitCount(kinds) > 1, 'mixed',
      ['number', 'string', 'object', 'array', 'boolean'][bitPositionsToArray(kinds)[1] + 1])), NOT is_group)) AS pairs,
    arraySort(groupArrayIf(key, is_group)) AS group_types
  FROM ({{frequent properties}})
  GROUP BY event)
SELECT {{columns of a name}},
  CAST(pairs, 'Array(Tuple(name String, type String))') AS properties, group_types,
  toUInt32(length(chosen)) AS found
FROM totals LEFT JOIN listed USING event
ORDER BY n DESC, name, type

-- name: catalog of names
{{recent events}}
SELECT {{columns of a name}}, toUInt32(count() OVER ()) AS found
FROM ({{chosen names}})
ORDER BY n DESC, name, type
LIMIT wanted

-- name: recent events
recent AS (
  SELECT event_id, event, type, timestamp, properties FROM events
  WHERE {{arrived in time}} AND timestamp >= now64() - toIntervalDay(days))

-- name: columns of a name
if(startsWith(event, char(0)), '', event) AS name,
  if(name = '', substring(event, 2), '') AS type,
  n AS count,
  concat(replaceOne(toString(first), ' ', 'T'), 'Z') AS first_seen,
  concat(replaceOne(toString(last), ' ', 'T'), 'Z') AS last_seen

-- An event without a name is labelled with a NUL, which no name has, and its type.
-- name: label
if(event = '', concat(char(0), type), event)

-- Grades an event by how many IDs lie between it and the last of its name. Each grade has its own sample, so the
-- newest events are in it without a sort. The added element keeps the arrays from being empty.
-- name: recency
roundDown(toInt64(transform(label, arrayPushBack(chosen.1, ''), arrayPushBack(chosen.5, 0), toUInt64(0)) - event_id),
  [0, 100, 1000, 10000, 100000])

-- name: chosen names
SELECT label AS event, sum(c) AS n, min(earliest) AS first, max(latest) AS last, max(latest_id) AS last_id
FROM (
  SELECT CAST({{label}} AS String) AS label, count() AS c, min(timestamp) AS earliest, max(timestamp) AS latest,
    max(event_id) AS latest_id
  FROM recent
  GROUP BY event, type)
WHERE positionCaseInsensitiveUTF8(label, search) > 0 OR search = ''
GROUP BY label
ORDER BY n DESC, event
LIMIT wanted + 1 OFFSET skipped

-- There can be millions of names, if they contain IDs. So events with the same names and types count twice at most,
-- and the event names share a budget of properties. `kinds` has a bit for each JSON type, and 32 marks a key of $groups.
-- name: frequent properties
SELECT event, key, kind = 32 AS is_group, groupBitOr(kind) AS kinds
FROM (
  SELECT event, key, kind
  FROM (
    WITH JSONExtractKeysAndValuesRaw(properties) AS pairs, JSONExtractKeys((pairs.2)[indexOf(pairs.1, '$groups')]) AS types
    SELECT toLowCardinality(event) AS event, arrayConcat(pairs.1, types) AS keys,
      arrayResize(arrayMap(json -> toUInt8(transform(left(json, 1), ['n', '"', '{', '[', 't', 'f'], [0, 2, 4, 8, 16, 16], 1)),
        pairs.2), length(keys), 32) AS key_kinds
    FROM sampled
    LIMIT 2 BY event, cityHash64(keys, key_kinds))
  ARRAY JOIN keys AS key, key_kinds AS kind
  LIMIT (SELECT intDiv(500000, greatest(count(), 1)) FROM totals)::UInt64 BY event)
GROUP BY event, key, is_group
ORDER BY event, count() DESC, key
LIMIT {{properties max}} BY event
