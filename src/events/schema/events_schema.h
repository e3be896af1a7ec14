/* events_schema: the ClickHouse table and the current-state view, once, for the sink that fills
 * them and the engine that makes them (spec/capture-delivery.md, decisions: given there, word for
 * word). */
#ifndef BASE_EVENTS_SCHEMA_H
#define BASE_EVENTS_SCHEMA_H

/* X(column, type and codec) in table order. */
#define EVENTS_COLUMNS(X)                                \
    X("project", "LowCardinality(String)")               \
    X("uuid", "UUID")                                    \
    X("revision", "UInt64")                              \
    X("is_deleted", "UInt8")                             \
    X("event_id", "UInt64")                              \
    X("received_at", "DateTime64(3,'UTC')")              \
    X("timestamp", "DateTime64(6,'UTC')")                \
    X("timestamp_sent", "Nullable(DateTime64(6,'UTC'))") \
    X("sent_at", "Nullable(DateTime64(3,'UTC'))")        \
    X("time_note", "LowCardinality(String)")             \
    X("type", "LowCardinality(String)")                  \
    X("event", "LowCardinality(String)")                 \
    X("distinct_id", "String")                           \
    X("anonymous_id", "String")                          \
    X("session_id", "String")                            \
    X("source", "LowCardinality(String)")                \
    X("message_id", "String")                            \
    X("library", "LowCardinality(String)")               \
    X("library_version", "LowCardinality(String)")       \
    X("properties", "String CODEC(ZSTD(1))")             \
    X("context", "String CODEC(ZSTD(1))")                \
    X("raw", "String CODEC(ZSTD(1))")                    \
    X("original", "String CODEC(ZSTD(1))")               \
    X("corrected_at", "Nullable(DateTime64(3,'UTC'))")

/* For webhooks, which read past events by id. */
#define EVENT_ID_INDEX "INDEX i_event_id event_id TYPE minmax GRANULARITY 1"

/* Behind the columns: indexes, constraints, engine, settings. */
#define EVENTS_TABLE_TAIL                                                                     \
    "INDEX i_time timestamp TYPE minmax GRANULARITY 1, "                                      \
    "INDEX i_who distinct_id TYPE bloom_filter(0.01) GRANULARITY 4, " EVENT_ID_INDEX ", "     \
    "CONSTRAINT c_deleted CHECK is_deleted <= 1, "                                            \
    "CONSTRAINT c_original CHECK revision > 0 OR (is_deleted = 0 AND original = '')"          \
    ") ENGINE = ReplacingMergeTree(revision, is_deleted) PARTITION BY toYYYYMM(received_at) " \
    "ORDER BY (project, uuid) " DURABLE_SETTINGS

#define DURABLE_SETTINGS \
    "SETTINGS fsync_after_insert = 1, fsync_part_directory = 1" SYNCED_MERGES PART_LIFETIME
#define SYNCED_MERGES \
    ", min_rows_to_fsync_after_merge = 1, min_compressed_bytes_to_fsync_after_merge = 1"
#define PART_LIFETIME ", old_parts_lifetime = 480"

/* What the view shows, in its order: D marks a LowCardinality(String) column, C any other. */
// clang-format off
#define EVENTS_VIEW_LIST(D, C)                                                                  \
    D("project") ", " C("uuid") ", " C("event_id") ", " C("revision") ", " C("received_at") ", " \
    C("timestamp") ", " C("timestamp_sent") ", " C("sent_at") ", " D("time_note") ", "          \
    D("type") ", " D("event") ", " C("distinct_id") ", " C("anonymous_id") ", "                 \
    C("session_id") ", " D("source") ", " C("message_id") ", " D("library") ", "                \
    D("library_version") ", " C("properties") ", " C("context") ", " C("corrected_at")
// clang-format on
#define RAW_EVENTS_VIEW_LIST(D, C) EVENTS_VIEW_LIST(D, C) ", " C("raw")

#define PLAIN_COLUMN(name)      name
#define EVENTS_VIEW_COLUMNS     EVENTS_VIEW_LIST(PLAIN_COLUMN, PLAIN_COLUMN)
#define RAW_EVENTS_VIEW_COLUMNS RAW_EVENTS_VIEW_LIST(PLAIN_COLUMN, PLAIN_COLUMN)

#define EVENTS_DATABASE "tallyman"
#define EVENTS_TABLE    "events_v2"
#define QUERY_TABLE     "events_by_time"
#define SESSIONS_TABLE  "sessions_v1"

/* The materialized view that fills the query table. */
#define QUERY_TABLE_FEED QUERY_TABLE "_feed"
#define FEED_DEFINITION                                                                   \
    " TO " EVENTS_DATABASE "." QUERY_TABLE " AS SELECT " EVENTS_VIEW_COLUMNS              \
    ", is_deleted, toUnixTimestamp64Milli(now64(3)) AS inserted_at FROM " EVENTS_DATABASE \
    "." EVENTS_TABLE

#define COLUMN_DEFINITION(name, type) name " " type ", "

/* The time-ordered copy (sink/query_table.h). `raw` and `original` stay empty. `inserted_at` is in
 * Unix milliseconds, and 0 in backfilled rows. */
#define QUERY_TABLE_TAIL                                                                        \
    "inserted_at UInt64, "                                                                      \
    "INDEX i_time timestamp TYPE minmax GRANULARITY 8, "                                        \
    "INDEX i_who distinct_id TYPE bloom_filter(0.01) GRANULARITY 1, "                           \
    "INDEX i_arrival (inserted_at, event_id) TYPE minmax GRANULARITY 8"                         \
    ") ENGINE = ReplacingMergeTree(revision, is_deleted) PARTITION BY toYYYYMMDD(received_at) " \
    "ORDER BY (project, received_at, uuid) " DURABLE_SETTINGS ", "                              \
    "min_age_to_force_merge_seconds = 3600, min_age_to_force_merge_on_partition_only = 1"

#endif
