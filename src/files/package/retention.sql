-- One page of a project's packages, for scheduling the deletion of their local copies and for previewing it.
-- It has every package, so that a page takes bounded time; only those that are verified and local are visited.
-- enum scan_column in retention.c has the columns in this order.

-- name: page of packages
SELECT
  p.package_id,
  p.created_at,
  d.verified_at IS NOT NULL AND p.purged_at IS NULL AS is_verified_and_local,
  {{acceptance of the first file}} AS accepted_at,
  d.verified_at,
  {{retention in the plan}} AS planned_ms,
  p.purge_ms,
  p.purge_error <> '' AS purge_failed,
  p.member_count AS files,
  -- A merged package is stored beside its files.
  p.size_bytes * iif(p.packager = '{{mergewarc}}', 2, 1) AS bytes
FROM packages p LEFT JOIN deliveries d USING (package_id)
WHERE p.project = :project AND (p.created_at, p.package_id) > (:after_created_at, :after_package_id)
ORDER BY p.created_at, p.package_id
LIMIT :limit

-- This time chooses the policy, because a deleted project may have had the same name.
-- name: acceptance of the first file
(SELECT a.accepted_at FROM package_members m JOIN artifacts a USING (object_id)
  WHERE m.package_id = p.package_id AND m.ordinal = 1 AND p.purged_at IS NULL)

-- NULL if the package was planned without a retention, or its plan is damaged.
-- name: retention in the plan
iif(p.purged_at IS NULL AND json_valid(p.plan), json_extract(p.plan, '$.retention_ms'), NULL)
