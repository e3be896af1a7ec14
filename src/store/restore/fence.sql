-- `main` is the restored database, which may have an older schema. `newer` is the newest backup's.

-- The error for a paused pipeline. One that was not resumed after an earlier restore keeps its first reason.
-- name: note
{{paused earlier}} || ifnull({{earlier pause}}, paused)

-- name: pause all
UPDATE main.pipelines SET paused = {{restored}}, error = iif(paused = '', error, {{note}})

-- A pipeline's name is its random ID.
-- name: record later pauses
UPDATE main.pipelines SET error = later.note
FROM (SELECT name, {{note}} AS note FROM newer.pipelines WHERE paused <> '') later
WHERE later.name = pipelines.name

-- A pipeline notices a revocation only when it next runs, so the keys decide. This reason replaces any other, because
-- resuming gives the pipeline the caller's rights. If the schema has no source_key, the name refers to `defaults`.
-- name: record revoked keys
UPDATE main.pipelines AS t SET error = {{paused earlier}} || {{grant revoked}}
WHERE grant_key <> 0 AND (
  SELECT (SELECT {{grant holds}} FROM main.pipelines p WHERE p.id = t.id)
  FROM (SELECT 0 AS source_key) defaults) IS NOT TRUE
