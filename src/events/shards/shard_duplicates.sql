-- name: range
event_id > {{after}} AND event_id <= {{through}}

-- The shards that hold a later copy of an event in {{range}}. The copy that was received first is kept:
-- it has every correction, and no correction changes which one it is.
-- name: later copies
SELECT shard, concat('is_deleted = 0 AND (hex(project), uuid) IN (',
  arrayStringConcat(groupArray(1000)(toString((hex(project), uuid))), ','), ')') AS condition
FROM (
  SELECT project, uuid, groupUniqArrayIf(_shard_num, is_deleted = 0) AS shards,
    argMin(_shard_num, (received_at, _shard_num)) AS first_shard
  FROM tallyman.events_v2
  WHERE ({{range}}{{or in a gap}})
    AND (project, uuid) GLOBAL IN (SELECT project, uuid FROM tallyman.events_v2 WHERE {{range}})
  GROUP BY project, uuid)
ARRAY JOIN shards AS shard
WHERE shard != first_shard
GROUP BY shard
SETTINGS final = 0, max_threads = 1
