-- name: range
event_id > {{after}} AND event_id <= {{through}}

-- The shards that hold a later copy of an event in {{range}}. The copy that was accepted first is kept:
-- it has every correction, and no correction changes which one it is.
-- name: later copies
SELECT shard, concat('is_deleted = 0 AND (hex(project), uuid) IN (',
  arrayStringConcat(groupArray(1000)(toString((hex(project), uuid))), ','), ')') AS condition, least(count(), 1000) AS rows,
  groupArray(1000)(map('project', project, 'day', toString(day), 'id', toString(id),
    'kept_id', toString(kept_id), 'kept_ms', toString(toUnixTimestamp64Milli(kept)))) AS counted
FROM (
  SELECT project, uuid, groupArrayIf(_shard_num, is_deleted = 0) AS shards, groupArrayIf(event_id, is_deleted = 0) AS ids,
    groupArrayIf(toUInt16(toDate(received_at)), is_deleted = 0) AS days,
    argMin(_shard_num, (event_id, _shard_num)) AS first_shard,
    if(max(is_deleted) = 0, min(event_id), 0) AS kept_id, argMin(received_at, event_id) AS kept
  FROM tallyman.events_v2
  WHERE ({{range}}{{or in a gap}})
    AND (project, uuid) GLOBAL IN (SELECT project, uuid FROM tallyman.events_v2 WHERE {{range}})
  GROUP BY project, uuid)
ARRAY JOIN shards AS shard, ids AS id, days AS day
WHERE shard != first_shard
GROUP BY shard
SETTINGS final = 0, max_threads = 1
