# Patroni 4 for a Tallyman cluster. The file is the same on all three servers; names, addresses and
# passwords come from the environment. See docs/operations/patroni.md.
scope: tallyman

bootstrap:
  # Read once, when the cluster is created. Afterwards, use `patronictl edit-config`.
  dcs:
    synchronous_mode: true
    synchronous_mode_strict: true
    synchronous_node_count: 2
    maximum_lag_on_syncnode: 67108864
    maximum_lag_on_failover: 1099511627776
    check_timeline: true
    failsafe_mode: true
    ttl: 20
    loop_wait: 1
    retry_timeout: 4
    postgresql:
      use_pg_rewind: true
      use_slots: false
      parameters:
        fsync: "on"
        full_page_writes: "on"
        synchronous_commit: "on"
        wal_sender_timeout: 5s
        wal_receiver_timeout: 5s
        wal_retrieve_retry_interval: 500ms
        wal_keep_size: 4GB
  initdb:
    - encoding: UTF8
    - data-checksums

postgresql:
  authentication:
    superuser:
      username: postgres
    replication:
      username: replicator
  basebackup:
    checkpoint: fast
  pg_hba:
    - local all postgres peer
    - host all all samenet scram-sha-256
    - host replication replicator samenet scram-sha-256
