-- The local copies whose deletion has failed, in one row for each project and cause. The start of purge_error tells the cause.
-- enum kept_column in kept_copies.c has the columns in this order.

-- name: kept copies
SELECT
  project,
  instr(purge_error, '{{missing}}') = 1 AS is_missing,
  instr(purge_error, '{{changed}}') = 1 AS has_changed,
  sum(member_count) AS files,
  sum(size_bytes) AS bytes,
  max({{is unconfirmed since a restore}}) AS is_unconfirmed
FROM packages p INDEXED BY packages_purge
WHERE purge_ms <= :latest_retry_ms AND purged_at IS NULL AND purge_error <> ''
GROUP BY project, is_missing, has_changed

-- name: is unconfirmed since a restore
(SELECT next_attempt_ms FROM deliveries d WHERE d.package_id = p.package_id) = {{restored and unconfirmed}}
