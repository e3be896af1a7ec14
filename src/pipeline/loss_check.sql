-- The parameters are the fields of struct event_range, in order.

-- name: is in the range
day BETWEEN ?2 / 86400000 AND (?4 - 1) / 86400000 AND first_id <= ?6
  AND (day >= ?3 / 86400000 OR min(last_id, ?6) > ?5)

-- A loss is known only by its day and a range of IDs. The error -3 is MUTATION_ERROR_LOST.
-- name: open losses
SELECT day, first_id, lost_through AS last_id FROM {{lost days}} AND missing > 0 AND NOT {{has expired}}
UNION ALL
SELECT day, event_id, event_id FROM mutation_audit a INDEXED BY mutation_lost CROSS JOIN delivered_days d USING (project)
WHERE a.project = ?1 AND error_code = -3 AND {{is newest}}
  AND day > 0 AND event_id BETWEEN first_id AND last_id AND NOT {{has expired}}

-- name: find a loss
SELECT 1 FROM ({{open losses}}) WHERE {{is in the range}} LIMIT 1
