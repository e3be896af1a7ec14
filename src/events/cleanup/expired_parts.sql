-- The statement of expired_parts.c.

-- No rows if any part has both expired rows and others, because a mutation is then needed anyway. That is also quicker
-- than dropping very many parts.
-- name: parts to drop
SELECT _part AS name, count() AS rows, countIf({{expired}}) AS expired
FROM tallyman.events_v2
WHERE toDate(received_at) IN (SELECT DISTINCT toDate(received_at) FROM tallyman.events_v2 WHERE {{expired}})
GROUP BY name HAVING expired > 0
QUALIFY min(expired = rows) OVER () AND count() OVER () <= 32
ORDER BY name
