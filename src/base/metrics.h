/* metrics: one table of counters and gauges, each one atomic, read by /metrics (Prometheus text
 * format). */
#ifndef BASE_METRICS_H
#define BASE_METRICS_H

#include <stdatomic.h>
#include <stdint.h>

#include "base/buf.h"

/* X(symbol, name, type, help) */
#define METRICS_TABLE(X)                                                                           \
    X(PROBLEMS, "tallyman_problems", "gauge", "Problems listed in the status.")                    \
    X(PROBLEMS_CRITICAL, "tallyman_problems_critical", "gauge",                                    \
      "Listed problems in which data is lost or at risk, or a store has failed.")                  \
    X(PROBLEMS_ALERTING, "tallyman_problems_alerting", "gauge",                                    \
      "Problems, except those that anyone can cause with a few requests. Alert on this one.")      \
    X(DISK_FREE, "tallyman_disk_free_bytes", "gauge", "Free space for the data directory.")        \
    X(DISK_SIZE, "tallyman_disk_size_bytes", "gauge", "Size of the data directory's file system.") \
    X(ENGINE_DOWN, "tallyman_engine_down", "gauge",                                                \
      "1 when the embedded engine is restarting, does not respond, or lacks its library.")         \
    X(ENGINE_RESTARTS, "tallyman_engine_restarts_total", "counter",                                \
      "Attempts to restart the embedded engine.")                                                  \
    X(ENGINE_BYTES, "tallyman_engine_bytes", "gauge",                                              \
      "Size of the embedded engine's tables, with any cold tier, read every 30 seconds.")          \
    X(HTTP_CONNECTIONS, "tallyman_http_connections", "gauge", "Open client connections.")          \
    X(HTTP_ACCEPTED, "tallyman_http_accepted_total", "counter", "Connections accepted.")           \
    X(HTTP_ACCEPT_ERRORS, "tallyman_http_accept_errors_total", "counter",                          \
      "Connections not accepted for lack of file descriptors or memory.")                          \
    X(HTTP_REQUESTS, "tallyman_http_requests_total", "counter",                                    \
      "Requests that received a response.")                                                        \
    X(HTTP_REFUSED, "tallyman_http_refused_total", "counter",                                      \
      "Requests that were malformed or exceeded an HTTP limit, and refused connections.")          \
    X(HTTP_EVICTED, "tallyman_http_evicted_total", "counter",                                      \
      "Connections closed to admit another client.")                                               \
    X(HTTP_TIMEOUTS, "tallyman_http_timeouts_total", "counter",                                    \
      "Connections closed because the client was too slow.")                                       \
    X(HTTP_BODY_BYTES, "tallyman_http_body_bytes_in_flight", "gauge",                              \
      "Bytes reserved for request bodies.")                                                        \
    X(HTTP_OVERLOADED, "tallyman_http_overloaded_total", "counter",                                \
      "Requests refused because the body budget stayed full.")                                     \
    X(HTTP_THREADS, "tallyman_http_threads", "gauge", "Requests running on a dedicated thread.")   \
    X(HTTP_PREFLIGHTS, "tallyman_http_preflights_total", "counter",                                \
      "CORS preflight requests served.")                                                           \
    X(CAPTURE_POSTHOG_REQUESTS, "tallyman_capture_posthog_requests_total", "counter",              \
      "Requests with events on PostHog's routes.")                                                 \
    X(CAPTURE_POSTHOG_V1_REQUESTS, "tallyman_capture_posthog_v1_requests_total", "counter",        \
      "Requests with events on PostHog's v1 route.")                                               \
    X(CAPTURE_SEGMENT_REQUESTS, "tallyman_capture_segment_requests_total", "counter",              \
      "Requests with events on Segment's routes.")                                                 \
    X(CAPTURE_NATIVE_REQUESTS, "tallyman_capture_native_requests_total", "counter",                \
      "Requests with events on the native route.")                                                 \
    X(CAPTURE_EVENTS, "tallyman_capture_events_total", "counter", "Events accepted and stored.")   \
    X(CAPTURE_REPEATS, "tallyman_capture_repeats_total", "counter",                                \
      "Duplicate events, acknowledged with their original receipt.")                               \
    X(CAPTURE_REJECTED, "tallyman_capture_rejected_total", "counter",                              \
      "Invalid events in otherwise accepted requests.")                                            \
    X(CAPTURE_REFUSED, "tallyman_capture_refused_total", "counter",                                \
      "Capture requests that were refused entirely.")                                              \
    X(CAPTURE_UNKNOWN_KEY, "tallyman_capture_unknown_key_total", "counter",                        \
      "Requests refused because their key is revoked or belongs to no project.")                   \
    X(CAPTURE_QUEUE_FULL, "tallyman_capture_queue_full_total", "counter",                          \
      "Capture requests refused because the queue was full.")                                      \
    X(CAPTURE_LIMITED, "tallyman_capture_limited_total", "counter",                                \
      "Capture requests refused by a project's rate or size limit.")                               \
    X(JOURNAL_EVENTS, "tallyman_journal_events", "gauge", "Committed events.")                     \
    X(JOURNAL_BYTES, "tallyman_journal_bytes", "gauge", "Bytes of committed lines.")               \
    X(JOURNAL_GENERATIONS, "tallyman_journal_generations", "gauge",                                \
      "Journal generations, including the active one.")                                            \
    X(JOURNAL_BATCHES, "tallyman_journal_batches_total", "counter", "Batches committed.")          \
    X(JOURNAL_DUPLICATES, "tallyman_journal_duplicates_total", "counter",                          \
      "Duplicate batches, acknowledged with their original receipt.")                              \
    X(JOURNAL_CONFLICTS, "tallyman_journal_conflicts_total", "counter",                            \
      "Batches refused with status 409.")                                                          \
    X(JOURNAL_GROUPS, "tallyman_journal_groups_total", "counter", "Group commits.")                \
    X(JOURNAL_SYNCS, "tallyman_journal_syncs_total", "counter",                                    \
      "Syncs of the active journal file.")                                                         \
    X(JOURNAL_ROTATIONS, "tallyman_journal_rotations_total", "counter", "Generations closed.")     \
    X(JOURNAL_POISONED, "tallyman_journal_poisoned", "gauge",                                      \
      "1 when a write or sync failed: no acknowledgement until a restart.")                        \
    X(JOURNAL_NO_SPACE, "tallyman_journal_no_space", "gauge",                                      \
      "1 while writes are refused for lack of disk space.")                                        \
    X(JOURNAL_CLOCK_AHEAD_SECONDS, "tallyman_journal_clock_ahead_seconds", "gauge",                \
      "Whole seconds by which the last event id was ahead of the clock at the last commit.")       \
    X(CLUSTER_ACTIVE, "tallyman_cluster_active", "gauge",                                          \
      "1 while this node is the active one of an instance in PostgreSQL.")                         \
    X(CLUSTER_LAG, "tallyman_cluster_lag_events", "gauge",                                         \
      "Replicated events that this standby has not yet imported.")                                 \
    X(CLUSTER_QUEUE_LAG, "tallyman_cluster_lag_entries", "gauge",                                  \
      "Transactions of the queue that this standby has not yet applied.")                          \
    X(CLUSTER_FAILURES, "tallyman_cluster_failures_total", "counter",                              \
      "PostgreSQL operations that failed or were not confirmed by a replica.")                     \
    X(JOURNAL_SEGMENTS, "tallyman_journal_segments", "gauge", "Sealed generations.")               \
    X(JOURNAL_SEGMENT_PLAIN_BYTES, "tallyman_journal_segment_plain_bytes", "gauge",                \
      "Uncompressed size of sealed generations.")                                                  \
    X(JOURNAL_SEGMENT_BYTES, "tallyman_journal_segment_bytes", "gauge",                            \
      "Size of sealed generations on disk.")                                                       \
    X(JOURNAL_SEALS, "tallyman_journal_seals_total", "counter", "Generations sealed.")             \
    X(JOURNAL_SEAL_FAILURES, "tallyman_journal_seal_failures_total", "counter",                    \
      "Failed attempts to seal a generation, which stays uncompressed.")                           \
    X(JOURNAL_CORRUPT_READS, "tallyman_journal_corrupt_reads_total", "counter",                    \
      "Reads of a generation that failed a checksum.")                                             \
    X(HISTORY_FOLLOWERS, "tallyman_history_followers", "gauge", "Open follow requests.")           \
    X(HISTORY_FOLLOW_READS, "tallyman_history_follow_reads_total", "counter",                      \
      "Chunks read from disk for followers that are catching up.")                                 \
    X(INDEX_RUNS, "tallyman_index_runs", "gauge", "Sorted runs of batch keys.")                    \
    X(INDEX_MEMORY, "tallyman_index_memory_bytes", "gauge",                                        \
      "Memory used by the fences and filters of index runs.")                                      \
    X(INDEX_GENERATIONS_MISSING, "tallyman_index_generations_missing", "gauge",                    \
      "Closed generations to be indexed before appends are accepted.")                             \
    X(JOURNAL_GENERATIONS_SKIPPED, "tallyman_journal_generations_skipped_total", "counter",        \
      "Closed generations that filtered reads skipped.")                                           \
    X(INDEX_FAILURES, "tallyman_index_failures_total", "counter",                                  \
      "Index files that could not be written or read; they are rebuilt.")                          \
    X(STORE_QUEUE_EVENTS, "tallyman_queue_events", "gauge",                                        \
      "Accepted events waiting for delivery, including quarantined ones.")                         \
    X(STORE_QUEUE_BYTES, "tallyman_queue_bytes", "gauge", "Size of the queued events.")            \
    X(QUEUE_OLDEST_AGE, "tallyman_queue_oldest_age_seconds", "gauge",                              \
      "Age of the oldest event that waits for delivery and is not quarantined, or 0.")             \
    X(STORE_QUARANTINED, "tallyman_queue_quarantined", "gauge",                                    \
      "Events in quarantine until they are corrected, deleted or retried.")                        \
    X(MUTATIONS_PENDING, "tallyman_mutations_pending", "gauge",                                    \
      "Corrections and deletions not yet applied, including rejected ones.")                       \
    X(MUTATIONS_REJECTED, "tallyman_mutations_rejected", "gauge",                                  \
      "Rejected mutations that wait for an operator.")                                             \
    X(PERSON_REFUSALS, "tallyman_person_changes_refused_total", "counter",                         \
      "Merges and profile updates that were refused; their events are stored.")                    \
    X(PROJECT_DELETIONS, "tallyman_project_deletions_pending", "gauge",                            \
      "Deleted projects whose clean-up is waiting or failing.")                                    \
    X(WORKER_FAILURES, "tallyman_background_failures_total", "counter",                            \
      "Failed attempts at background work, such as sending persons or migrating the events "       \
      "table.")                                                                                    \
    X(STORE_RECEIPTS, "tallyman_store_receipts", "gauge", "Stored deduplication receipts.")        \
    X(RECEIPT_LOOKUPS, "tallyman_receipt_lookups_total", "counter",                                \
      "Capture requests that needed ClickHouse for a duplicate check.")                            \
    X(RECEIPT_LOOKUP_FAILURES, "tallyman_receipt_lookup_failures_total", "counter",                \
      "Capture requests refused because that check could not be made.")                            \
    X(STORE_WAL_BYTES, "tallyman_store_wal_bytes", "gauge", "Bytes in the write-ahead log.")       \
    X(STORE_COMMITS, "tallyman_store_commits_total", "counter",                                    \
      "Transactions committed, each with one sync of the write-ahead log.")                        \
    X(STORE_CHECKPOINTS, "tallyman_store_checkpoints_total", "counter",                            \
      "Checkpoints of the write-ahead log.")                                                       \
    X(STORE_POISONED, "tallyman_store_poisoned", "gauge",                                          \
      "1 when a write or sync failed: no acknowledgement until a restart.")                        \
    X(STORE_NO_SPACE, "tallyman_store_no_space", "gauge",                                          \
      "1 while writes are refused for lack of disk space.")                                        \
    X(BACKUP_AGE, "tallyman_backup_age_seconds", "gauge",                                          \
      "Time since the last good backup, local or off-site, started; 0 if there is none.")          \
    X(OFFSITE_AGE, "tallyman_offsite_age_seconds", "gauge",                                        \
      "Time since the last good off-site backup started; 0 if there is none.")                     \
    X(BACKUP_FAILING, "tallyman_backup_failing", "gauge",                                          \
      "1 when the last local or off-site backup failed.")                                          \
    X(SINKS_PAUSED, "tallyman_sinks_paused", "gauge", "1 while deliveries are paused.")            \
    X(SINK_CONNECTED, "tallyman_sink_connected", "gauge",                                          \
      "1 when the last request to the destination succeeded.")                                     \
    X(SINK_DELIVERED, "tallyman_sink_delivered_total", "counter",                                  \
      "Events whose delivery the destination confirmed.")                                          \
    X(SINK_BATCHES, "tallyman_sink_batches_total", "counter", "Batches delivered.")                \
    X(SINK_FAILURES, "tallyman_sink_failures_total", "counter",                                    \
      "Delivery attempts that failed or were refused; the events stay queued.")                    \
    X(SINK_DAMAGED, "tallyman_sink_damaged_total", "counter",                                      \
      "Events whose queued text was no longer valid JSON, delivered in the raw column.")           \
    X(ARTIFACT_WRITERS, "tallyman_artifact_uploads_receiving", "gauge",                            \
      "Uploads that are receiving bytes now.")                                                     \
    X(ARTIFACT_PARTIAL, "tallyman_artifact_uploads_partial", "gauge",                              \
      "Uploads without a receipt at the last scan.")                                               \
    X(ARTIFACT_PARTIAL_BYTES, "tallyman_artifact_uploads_partial_bytes", "gauge",                  \
      "Size of the uploads without a receipt.")                                                    \
    X(FILES_WAITING, "tallyman_files_waiting", "gauge",                                            \
      "Accepted files that are neither verified at their destination nor parked.")                 \
    X(FILES_WAITING_BYTES, "tallyman_files_waiting_bytes", "gauge", "Size of the waiting files.")  \
    X(FILES_RETRYING, "tallyman_files_retrying", "gauge",                                          \
      "Waiting files whose last attempt failed.")                                                  \
    X(FILES_LATE, "tallyman_files_late", "gauge",                                                  \
      "Sent files that are overdue at their destination, or behind a halted task there.")          \
    X(FILES_PARKED, "tallyman_files_parked", "gauge", "Files whose delivery needs an operator.")   \
    X(FILES_OLDEST_AGE, "tallyman_files_oldest_age_seconds", "gauge",                              \
      "Time since the oldest waiting file was accepted, or 0.")                                    \
    X(PIPELINES, "tallyman_pipelines", "gauge", "Webhooks and exports.")                           \
    X(PIPELINES_HALTED, "tallyman_pipelines_halted", "gauge",                                      \
      "Pipelines that were paused by a failure or a restore, and need an operator.")               \
    X(PIPELINES_FAILING, "tallyman_pipelines_failing", "gauge",                                    \
      "Running pipelines that cannot read their source or deliver to their destination.")          \
    X(PIPELINE_LAG, "tallyman_pipeline_lag_seconds", "gauge",                                      \
      "The largest lag_seconds of the webhooks and exports that are not paused, or 0.")            \
    X(WEBHOOK_DELIVERED, "tallyman_webhook_delivered_total", "counter",                            \
      "Items that webhook receivers accepted, including duplicates.")                              \
    X(WEBHOOK_DEAD_LETTERS, "tallyman_webhook_dead_letters", "gauge",                              \
      "Refused items that have been neither delivered nor discarded.")                             \
    X(WEBHOOK_HELD_BYTES, "tallyman_webhook_held_bytes", "gauge",                                  \
      "Size of the events that stay in SQLite only for webhooks.")                                 \
    X(DELIVERER_RESTARTS, "tallyman_deliverer_restarts_total", "counter",                          \
      "Restarts of the file delivery process.")                                                    \
    X(BACKLOG_SAMPLED, "tallyman_backlog_sampled_timestamp_seconds", "gauge",                      \
      "Unix time at which the file gauges and the queue age were last read successfully.")         \
    X(ARTIFACT_CREATED, "tallyman_artifact_created_total", "counter", "Uploads created.")          \
    X(ARTIFACT_RESUMED, "tallyman_artifact_resumed_total", "counter",                              \
      "Upload requests that resumed at an offset above 0.")                                        \
    X(ARTIFACT_BYTES, "tallyman_artifact_received_bytes_total", "counter",                         \
      "Bytes of uploads that were received.")                                                      \
    X(ARTIFACT_ACCEPTED, "tallyman_artifact_accepted_total", "counter",                            \
      "Uploads accepted: a receipt was synced.")                                                   \
    X(ARTIFACT_MISMATCHES, "tallyman_artifact_mismatches_total", "counter",                        \
      "Uploads refused because they did not match their declared digest.")                         \
    X(ARTIFACT_UNFIT, "tallyman_artifact_unfit_requests_total", "counter",                         \
      "Requests whose body did not match their Upload-Checksum.")                                  \
    X(ARTIFACT_TERMINATED, "tallyman_artifact_terminated_total", "counter",                        \
      "Uploads that their clients terminated.")                                                    \
    X(ARTIFACT_BURSTS, "tallyman_artifact_proxy_bursts_total", "counter",                          \
      "Proxied requests whose first 16 MiB arrived at once, a sign of buffering.")                 \
    X(ARTIFACT_LOW_SPACE, "tallyman_artifact_low_space_total", "counter",                          \
      "Requests refused because the file system is nearly full.")                                  \
    X(ARTIFACT_RESERVED, "tallyman_artifact_reserved_bytes", "gauge",                              \
      "Bytes reserved for uploads in progress.")                                                   \
    X(ARTIFACT_TAKEOVERS, "tallyman_artifact_takeovers_total", "counter",                          \
      "Idle or slow upload requests that were closed in favour of a new request.")                 \
    X(ARTIFACT_EXPIRED, "tallyman_artifact_expired_total", "counter",                              \
      "Partial uploads that expired and were removed.")                                            \
    X(ARTIFACT_FAILURES, "tallyman_artifact_failures_total", "counter",                            \
      "Failed writes, syncs and acceptances of uploads.")

enum metric {
#define X(sym, name, type, help) METRIC_##sym,
    METRICS_TABLE(X)
#undef X
        METRIC_COUNT
};

extern _Atomic uint64_t metrics_value[METRIC_COUNT];

static inline void metric_add(enum metric m, uint64_t n)
{
    atomic_fetch_add_explicit(&metrics_value[m], n, memory_order_relaxed);
}

static inline void metric_sub(enum metric m, uint64_t n)
{
    atomic_fetch_sub_explicit(&metrics_value[m], n, memory_order_relaxed);
}

static inline void metric_set(enum metric m, uint64_t v)
{
    atomic_store_explicit(&metrics_value[m], v, memory_order_relaxed);
}

static inline uint64_t metric_get(enum metric m)
{
    return atomic_load_explicit(&metrics_value[m], memory_order_relaxed);
}

/* Appends HELP, TYPE and value of every metric. */
void metrics_text(struct buf *out);

#endif
