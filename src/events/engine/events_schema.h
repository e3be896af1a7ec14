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

#define DURABLE_SETTINGS                                                                 \
    "SETTINGS fsync_after_insert = 1, fsync_part_directory = 1, "                        \
    "min_rows_to_fsync_after_merge = 1, min_compressed_bytes_to_fsync_after_merge = 1, " \
    "old_parts_lifetime = 480"

/* What the view shows, in its order. */
#define EVENTS_VIEW_COLUMNS                                                                \
    "project, uuid, event_id, revision, received_at, timestamp, timestamp_sent, sent_at, " \
    "time_note, type, event, distinct_id, anonymous_id, session_id, source, message_id, "  \
    "library, library_version, properties, context, corrected_at"

#define RAW_EVENTS_VIEW_COLUMNS EVENTS_VIEW_COLUMNS ", raw"

#define EVENTS_DATABASE "tallyman"
#define EVENTS_TABLE    "events_v2"
#define QUERY_TABLE     "events_by_time"

#define COLUMN_DEFINITION(name, type) name " " type ", "

/* The time-ordered copy (sink/query_table.h). `raw` and `original` stay empty. `inserted_at` is in
 * Unix milliseconds, and 0 in backfilled rows. */
#define QUERY_TABLE_CREATE                                        \
    "CREATE TABLE IF NOT EXISTS " EVENTS_DATABASE "." QUERY_TABLE \
    " (" EVENTS_COLUMNS(COLUMN_DEFINITION) QUERY_TABLE_TAIL
#define QUERY_TABLE_TAIL                                                                        \
    "inserted_at UInt64, "                                                                      \
    "INDEX i_time timestamp TYPE minmax GRANULARITY 8, "                                        \
    "INDEX i_who distinct_id TYPE bloom_filter(0.01) GRANULARITY 1, "                           \
    "INDEX i_arrival (inserted_at, event_id) TYPE minmax GRANULARITY 8"                         \
    ") ENGINE = ReplacingMergeTree(revision, is_deleted) PARTITION BY toYYYYMMDD(received_at) " \
    "ORDER BY (project, received_at, uuid) " DURABLE_SETTINGS ", "                              \
    "min_age_to_force_merge_seconds = 3600, min_age_to_force_merge_on_partition_only = 1"

/* A view of the embedded engine, which shows a connection only its own project. */
#define EMBEDDED_VIEW(name, columns, table)                                                      \
    "CREATE OR REPLACE VIEW q." name " DEFINER = viewer SQL SECURITY DEFINER AS SELECT " columns \
    " FROM " EVENTS_DATABASE "." table " FINAL "                                                 \
    "WHERE is_deleted = 0 AND project = getSetting('log_comment')"

#endif
