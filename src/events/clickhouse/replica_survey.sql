-- The statements of replica_survey.c. A set of tables is a number, with a bit for each position in {{tables}}.

-- name: tables of this server
SELECT groupBitOr(bit) AS present, groupBitOr(bit * (engine LIKE 'Replicated%')) AS replicated
FROM (SELECT engine, bitShiftLeft(1, indexOf({{tables}}, name) - 1) AS bit FROM system.tables
  WHERE database = '{{database}}' AND has({{tables}}, name))

-- name: replica macro
SELECT getMacro('replica') AS name
-- name: host name
SELECT hostName() AS name

-- Keeper lists the replicas of each table, so this also finds one that the load balancer does not use.
-- name: replicas that lack tables in keeper
WITH (SELECT groupBitOr(bit) FROM {{members}}) AS everything
SELECT name, groupBitOr(bit) AS replicated FROM {{members}}
GROUP BY name HAVING max(is_active) AND replicated != everything ORDER BY name LIMIT 8

-- name: members
(SELECT bitShiftLeft(1, indexOf({{tables}}, table) - 1) AS bit, name, is_active
  FROM system.replicas ARRAY JOIN mapKeys(replica_is_active) AS name, mapValues(replica_is_active) AS is_active
  WHERE database = '{{database}}' AND has({{tables}}, table))
