/* The events table in time order, and its property columns.
 *
 * A column holds the JSON text of one property, or '' if the event lacks it. The usual columns hold
 * the same key for all projects. Each project assigns its own keys to the slots.
 *
 * A column's comment has one line for each key: COLUMN_READY or COLUMN_FILLING, the project or
 * ALL_PROJECTS, a space and the key. docs/internals/events-table.md explains the design. */
#ifndef SCHEMA_PROPERTY_SCHEMA_H
#define SCHEMA_PROPERTY_SCHEMA_H

#include "events/schema/events_schema.h"

/* X(number, key). A released number keeps its key. */
#define USUAL_PROPERTIES(X)      \
    X(12, "$current_url")        \
    X(13, "$pathname")           \
    X(14, "$host")               \
    X(15, "$referrer")           \
    X(16, "$referring_domain")   \
    X(17, "$browser")            \
    X(18, "$os")                 \
    X(19, "$device_type")        \
    X(20, "$geoip_country_code") \
    X(21, "utm_source")          \
    X(22, "utm_medium")          \
    X(23, "utm_campaign")
#define PROPERTY_SLOTS(X)     X(0) X(1) X(2) X(3) X(4) X(5) X(6) X(7) X(8) X(9) X(10) X(11)
#define PROPERTY_SLOT_COUNT   12
#define PROPERTY_COLUMN_COUNT 24

#define PROPERTY_PREFIX    "_property_"
#define PROPERTY_VERSION   "_slots_version" /* of the slots' definitions that filled the row */
#define PROPERTY_DATABASE  "q_columns"      /* `events` and `person_events` with these columns */
#define PROPERTY_SUFFIX    "_columns"       /* what that name adds to the views' database */
#define PROPERTY_KEY_BYTES 100

#define SESSION_PARTS_VIEW "session_parts" /* in that database: the rows of the session table */
/* Also there: each event as such a row. The number is the edition in session_table.sql. */
#define EVENT_PARTS_VIEW "event_parts_v7"
#define VISITS_VIEW      "visits_v1" /* also there: the rows of the table of that name */
#define LINKS_VIEW "links" /* also there: person_distinct_ids, with the day on which each expires */

#define COLUMN_READY   "+"
#define COLUMN_FILLING "-"
#define ALL_PROJECTS   "*"

#define PROPERTY_TYPE "LowCardinality(String)"
/* PROPERTY_OF(json), a key and PROPERTY_END give that property. An insert parses each row once for
 * all columns. Of duplicate keys the first counts, as in JSONExtract; which one map[key] finds
 * depends on the row before. */
#define PROPERTY_MAP(json) "CAST(JSONExtractKeysAndValuesRaw(" json "), 'Map(String, String)')"
#define PROPERTY_OF(json) \
    "mapValues(" PROPERTY_MAP(json) ")[indexOf(mapKeys(" PROPERTY_MAP(json) "), "
#define PROPERTY_END ")]"

/* An inserted part stays compact, with a fifth of the files, and a merge reads one column at a
 * time. The embedded engine's configuration does the same for all its tables. */
#define CHEAP_PARTS \
    ", min_bytes_for_wide_part = 33554432, vertical_merge_algorithm_min_rows_to_activate = 16384"

/* The added columns are MATERIALIZED, so `*` and an INSERT without a column list leave them out,
 * and an UPDATE of `properties` computes them again. `inserted_at` is in Unix milliseconds, and 0
 * in migrated rows. */
// clang-format off
#define SLOT_COLUMN(n) PROPERTY_PREFIX #n " " PROPERTY_TYPE " MATERIALIZED '', "
#define USUAL_COLUMN(n, key)                                                                   \
    PROPERTY_PREFIX #n " " PROPERTY_TYPE " MATERIALIZED " PROPERTY_OF("properties") "'" key "'" \
    PROPERTY_END " COMMENT '" COLUMN_READY ALL_PROJECTS " " key "', "
#define TIME_ORDER_DEFINITION_WITH(ttl)                                                       \
    " (" EVENTS_COLUMNS(COLUMN_DEFINITION) PROPERTY_SLOTS(SLOT_COLUMN)                        \
    USUAL_PROPERTIES(USUAL_COLUMN) PROPERTY_VERSION " UInt64 MATERIALIZED 0, "                \
    "inserted_at UInt64 MATERIALIZED toUnixTimestamp64Milli(now64(3)), "                      \
    "INDEX i_time timestamp TYPE minmax GRANULARITY 8, "                                      \
    "INDEX i_who distinct_id TYPE bloom_filter(0.01) GRANULARITY 1, "                         \
    "INDEX i_uuid uuid TYPE bloom_filter(0.00001) GRANULARITY 1, "                            \
    "INDEX i_arrival inserted_at TYPE minmax GRANULARITY 8, " EVENT_ID_INDEX ", "             \
    EVENTS_ENGINE "PARTITION BY toYYYYMMDD(received_at) ORDER BY (project, received_at, uuid) " \
    ttl DURABLE_SETTINGS ", min_age_to_force_merge_seconds = 3600, "                          \
    "min_age_to_force_merge_on_partition_only = 1" CHEAP_PARTS
// clang-format on
#define TIME_ORDER_DEFINITION TIME_ORDER_DEFINITION_WITH("")

/* The comment of a table that the output of `clickhouse ddl --migrate` has created. */
#define PRINTED_COMMENT REPLACES_COMMENT "the table in UUID order"

/* The query yields a row while cleanup/empty_parts.c has the setting on. */
#define REMOVES_EMPTY_PARTS                                               \
    "SELECT 1 AS n FROM system.tables WHERE database = '" EVENTS_DATABASE \
    "' AND name = '" EVENTS_TABLE "' AND position(engine_full, 'remove_empty_parts') > 0"
#define KEEP_EMPTY_PARTS "ALTER TABLE " TABLE_NAME " RESET SETTING remove_empty_parts"

#define QUERY_TABLE_COLUMNS \
    "system.columns WHERE database = '" EVENTS_DATABASE "' AND table = '" EVENTS_TABLE "'"
/* An SQL expression: 1 if events_v2 has that definition, and otherwise 0. */
#define IN_TIME_ORDER \
    "(SELECT toUInt8(count()) FROM " QUERY_TABLE_COLUMNS " AND name = '" PROPERTY_VERSION "')"
/* The columns `number` and `line`, for each line of each column's comment. */
#define PROPERTY_LINES                                                               \
    "(SELECT toUInt8OrZero(replaceOne(name, '" PROPERTY_PREFIX "', '')) AS number, " \
    "arrayJoin(splitByChar('\\n', comment)) AS line FROM " QUERY_TABLE_COLUMNS       \
    " AND startsWith(name, '" PROPERTY_PREFIX "') AND comment != '')"

#endif
