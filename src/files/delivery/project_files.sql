-- What the delivery index has of a project that is being deleted.

-- An earlier project may have had the same name. A package never mixes the files of two.
-- name: packages
FROM packages p WHERE p.project = :project AND (:after = 0 OR :after < (
  SELECT a.accepted_at FROM package_members m JOIN artifacts a USING (object_id) WHERE m.package_id = p.package_id LIMIT 1))

-- name: totals
SELECT
  sum(member_count) AS files,
  sum(member_count) FILTER (WHERE purged_at IS NULL) AS local,
  sum(size_bytes) FILTER (WHERE purged_at IS NULL) AS local_bytes,
  sum(member_count) FILTER (WHERE purged_at IS NULL AND purge_error <> '') AS kept,
  sum(member_count) FILTER (WHERE purged_at IS NULL AND purge_error = '' AND EXISTS (
    SELECT 1 FROM deliveries d WHERE d.package_id = p.package_id AND state IN ('retry_wait', 'parked'))) AS unsent
{{packages}}

-- The members of a package follow each other, and the last one is marked. Of a package that has a local copy, only that
-- one is listed: the delivery process then deletes the others, each with a request that removes its bytes.
-- name: files to delete
SELECT m.package_id, m.object_id, a.accepted_at,
  m.ordinal = (SELECT max(ordinal) FROM package_members l WHERE l.package_id = m.package_id) AS is_last
FROM (SELECT package_id, purged_at {{packages}} AND (purged_at IS NOT NULL OR :discards) LIMIT :limit) ready
  CROSS JOIN package_members m USING (package_id) CROSS JOIN artifacts a USING (object_id)
WHERE ready.purged_at IS NOT NULL OR is_last
ORDER BY m.package_id, m.ordinal
