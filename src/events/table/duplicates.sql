-- For SQLite. :found has the lines of a search for second copies. Each of their `counted` rows can name the copy that
-- the search keeps in its place, by `kept_id` and `kept_ms`. The result is such a line, for those of undone imports.
-- name: kept rows of undone imports
WITH kept AS (
  SELECT DISTINCT copy.value ->> 'project' AS name, 0 + (copy.value ->> 'kept_id') AS id, 0 + (copy.value ->> 'kept_ms') AS ms
  FROM json_each('[' || replace(rtrim(:found, char(10)), char(10), ',') || ']') line, json_each(line.value, '$.counted') copy),
undone AS (
  SELECT printf('(%Q,%d,%d)', hex(kept.name), kept.id, ms) AS key
  FROM kept
    CROSS JOIN import_ranges r ON r.first_id = (SELECT max(first_id) FROM import_ranges WHERE first_id <= kept.id)
    CROSS JOIN imports i ON i.id = r.import
    CROSS JOIN projects p ON p.id = i.project
  WHERE step > 0 AND p.name = kept.name AND kept.id <= last_id AND ms BETWEEN first_ms AND last_ms
  LIMIT 1000)
SELECT json_object('rows', count(*), 'condition',
  'is_deleted = 0 AND (hex(project), event_id, toUnixTimestamp64Milli(received_at)) IN (' || group_concat(key) || ')') || char(10)
FROM undone HAVING count(*) > 0
