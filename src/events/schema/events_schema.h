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

#define EVENTS_ENGINE                                                                \
    "CONSTRAINT c_deleted CHECK is_deleted <= 1, "                                   \
    "CONSTRAINT c_original CHECK revision > 0 OR (is_deleted = 0 AND original = '')" \
    ") ENGINE = ReplacingMergeTree(revision, is_deleted) "

/* Behind the columns of the table in UUID order. property_schema.h has the one in time order. */
#define EVENTS_TABLE_TAIL                                                            \
    "INDEX i_time timestamp TYPE minmax GRANULARITY 1, "                             \
    "INDEX i_who distinct_id TYPE bloom_filter(0.01) GRANULARITY 4, " EVENT_ID_INDEX \
    ", " EVENTS_ENGINE                                                               \
    "PARTITION BY toYYYYMM(received_at) ORDER BY (project, uuid) " DURABLE_SETTINGS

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
#define SESSIONS_TABLE  "sessions_v1"
#define VISITS_TABLE    "visits_v1"
#define VISITS_STAGING  "visits_v1_staging"
#define TABLE_NAME      EVENTS_DATABASE "." EVENTS_TABLE

/* During a migration: the table that will replace events_v2, and afterwards the replaced one. */
#define NEXT_TABLE EVENTS_TABLE "_next"
/* Starts the comment of such a table. The UUID of its predecessor follows. */
#define REPLACES_COMMENT "replaces "
/* The second copy that releases up to 0.3.0 kept, until the migration drops it. */
#define RETIRED_TABLE "events_by_time"
/* The printed migration leaves a table under one of these names if it is interrupted. */
#define SORTED_TABLE   EVENTS_TABLE "_sorted"
#define REPLACED_TABLE EVENTS_TABLE "_replaced"
/* Every table that can hold events, each before those that are filled from it. */
#define EVENT_TABLES EVENTS_TABLE, NEXT_TABLE, RETIRED_TABLE, SORTED_TABLE, REPLACED_TABLE

#define COLUMN_DEFINITION(name, type) name " " type ", "
#define COLUMN_NAME(name, type)       ", " name
#define ALL_COLUMNS                   (&EVENTS_COLUMNS(COLUMN_NAME)[2]) /* no first comma */
#define UUID_ORDER_DEFINITION         " (" EVENTS_COLUMNS(COLUMN_DEFINITION) EVENTS_TABLE_TAIL

#endif
