-- The statements of replica_wait.c.

-- A replica lags if it has lost Keeper, or has not finished a mutation. {{current}} lists those that have answered.
-- name: ask a replica
WITH (SELECT count() FROM system.mutations WHERE database = 'tallyman' AND NOT is_done) AS unfinished
SELECT replica_name AS name,
  if(unfinished > 0 AND inactive = '', name, inactive) AS laggard,
  arrayStringConcat(arrayFilter(r -> r != name AND NOT has([{{current}}], r), arraySort(mapKeys(replica_is_active))),
    ' or ') AS unasked,
  arrayFirst(r -> replica_is_active[r] = 0, mapKeys(replica_is_active)) AS inactive
FROM system.replicas WHERE database = 'tallyman' AND table = 'events_v2'

-- These are the forms of script_await_replicas, and of the deleter once it has no rows left. ClickHouse's versions differ
-- in their parentheses.
-- name: withdraw attempts
KILL MUTATION WHERE database = 'tallyman'
  AND match(replaceRegexpAll(command, '[()]', ''), '^DELETE WHERE (0|.* AND 0 AND notEmpty.*)$') FORMAT Null
