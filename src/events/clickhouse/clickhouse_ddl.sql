-- The statements of `tallyman clickhouse ddl`. Only the end of a statement may end a line with a semicolon.

-- The paths lack the cluster's name, so a second cluster on the same Keeper would get replicas of the first one's
-- tables. They cannot gain it: a new replica of existing tables would then stand alone.
-- Only this server is asked, because a cluster's servers need not be able to sign in to each other.
-- name: refuse another cluster
SELECT throwIf(count() > 0 AND countIf(name = getMacro('replica')) = 0,
'Keeper lists replicas of these tables, and this server is not one of them. If another cluster has the tables, choose
another --database. To add this server to their replicas, run these statements on a server that has the tables')
FROM system.zookeeper WHERE path = '{{path}}/persons_v1/replicas';

-- A TTL must not remove rows from one table before the comparison. The tombstones are copied because FINAL leaves
-- them out.
--
-- A client may continue after an error. So the old table is dropped only through a statement that first needs
-- events_v2_equal, and CREATE OR REPLACE leaves no such table if the comparison fails.
-- name: migration
DROP TABLE IF EXISTS tallyman.events_v2_equal{{on cluster}} SYNC;
SELECT {{refuse detached parts}};
CREATE TABLE tallyman.events_v2_sorted{{on cluster}}{{definition}} COMMENT '{{comment}}';
SELECT throwIf({{lacks clauses}},
'events_v2_sorted lacks the TTL or storage policy of events_v2. Drop it, and add them to its CREATE TABLE');
SYSTEM STOP TTL MERGES{{on cluster}} tallyman.events_v2;
SYSTEM STOP TTL MERGES{{on cluster}} tallyman.events_v2_sorted;
{{sync}}
INSERT INTO tallyman.events_v2_sorted (*, inserted_at)
SELECT *, 0 FROM (
SELECT * FROM tallyman.events_v2 FINAL UNION ALL SELECT * FROM tallyman.events_v2 WHERE is_deleted = 1)
{{settings}}, insert_allow_materialized_columns = 1, max_partitions_per_insert_block = 0, insert_deduplicate = 0;
{{sync}}
SELECT throwIf({{different}},
'events_v2_sorted differs from events_v2. Pause deliveries, drop events_v2_sorted and start again')
{{settings}};
EXCHANGE TABLES tallyman.events_v2 AND tallyman.events_v2_sorted{{on cluster}};
{{sync}}
CREATE OR REPLACE TABLE tallyman.events_v2_equal{{on cluster}} ENGINE = Memory AS
SELECT throwIf({{different}}, 'The tables differ. Keep both: the old table is now events_v2_sorted') AS failed,
{{refuse detached parts}} AS detached
{{settings}}, distributed_ddl_task_timeout = -1;
{{drop}}
SYSTEM START TTL MERGES{{on cluster}} tallyman.events_v2;

-- ClickHouse Cloud and Replicated databases refuse a RENAME of two tables.
-- name: drop on one server
DROP TABLE tallyman.events_v2_equal, tallyman.events_v2_sorted SYNC SETTINGS max_table_size_to_drop = 0;
-- With ON CLUSTER, a DROP of two tables would not stop at the first error.
-- name: drop on a cluster
RENAME TABLE tallyman.events_v2_equal TO tallyman.events_v2_checked,
tallyman.events_v2_sorted TO tallyman.events_v2_replaced{{on cluster}};
DROP TABLE tallyman.events_v2_checked{{on cluster}} SYNC;
DROP TABLE tallyman.events_v2_replaced{{on cluster}} SYNC SETTINGS max_table_size_to_drop = 0;

-- name: refuse detached parts
throwIf((SELECT count() FROM system.detached_parts
WHERE database = 'tallyman' AND table IN ('events_v2', 'events_v2_sorted')) > 0,
'The old table has detached parts. Attach or drop those in system.detached_parts')

-- name: sync replicas
SYSTEM SYNC REPLICA{{on cluster}} tallyman.events_v2;
SYSTEM SYNC REPLICA{{on cluster}} tallyman.events_v2_sorted;

-- name: settings
SETTINGS final = 0, do_not_merge_across_partitions_select_final = 0, max_execution_time = 0

-- `*` leaves out the operator's MATERIALIZED columns, so the names are compared too.
-- name: different
(SELECT sum({{event hash}}) FROM tallyman.events_v2 FINAL)
!= (SELECT sum({{event hash}}) FROM tallyman.events_v2_sorted FINAL)
OR (SELECT sum(hash) FROM (SELECT {{tombstone hash}} FROM tallyman.events_v2 {{tombstones}}))
!= (SELECT sum(hash) FROM (SELECT {{tombstone hash}} FROM tallyman.events_v2_sorted {{tombstones}}))
OR (SELECT count() != 2 * uniqExact(name) FROM system.columns
WHERE database = 'tallyman' AND table IN ('events_v2', 'events_v2_sorted')
AND NOT match(name, '^(_property_[0-9]+|_slots_version|inserted_at)$'))
OR {{lacks clauses}}
-- name: lacks clauses
(SELECT uniqExact(position(engine_full, ' TTL ') > 0, storage_policy) > 1 FROM system.tables
WHERE database = 'tallyman' AND name IN ('events_v2', 'events_v2_sorted'))
-- name: event hash
cityHash64(formatRow('RowBinary', *))
-- name: tombstone hash
cityHash64(project, uuid, max(revision)) AS hash
-- name: tombstones
WHERE is_deleted = 1 GROUP BY project, uuid
