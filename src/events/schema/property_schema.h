/* The property columns of the query table.
 *
 * A column holds the JSON text of one property, or '' if the event lacks it. The usual columns hold
 * the same key for all projects. Each project assigns its own keys to the slots.
 *
 * A column's comment has one line for each key: COLUMN_READY or COLUMN_FILLING, the project or
 * ALL_PROJECTS, a space and the key. docs/internals/property-columns.md explains the design. */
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

#define COLUMN_READY   "+"
#define COLUMN_FILLING "-"
#define ALL_PROJECTS   "*"

#define PROPERTY_TYPE "LowCardinality(String)"
/* PROPERTY_OF, a key and PROPERTY_END give that property. An insert parses each row once for all
 * slots. Of duplicate keys the first counts, as in JSONExtract; which one map[key] finds depends on
 * the row before. */
#define PROPERTY_MAP "CAST(JSONExtractKeysAndValuesRaw(properties), 'Map(String, String)')"
#define PROPERTY_OF  "mapValues(" PROPERTY_MAP ")[indexOf(mapKeys(" PROPERTY_MAP "), "
#define PROPERTY_END ")]"

/* USUAL_VALUE(key) gives the same text, but does not copy all the other properties. One parse
 * gives the usual values without their quotes, and NULL only for an absent key, since `null` has
 * been replaced. A value that may be no string, may have been replaced or needs escapes is read
 * again, as is a text that may be an array. Any other only gets its quotes back, once for each
 * distinct value of a block. The fields are the keys of USUAL_PROPERTIES. */
#define USUAL_FIELD(key) "`" key "` Nullable(String)"
// clang-format off
#define USUAL_TUPLE                                                                          \
    "Tuple(" USUAL_FIELD("$current_url") ", " USUAL_FIELD("$pathname") ", "                  \
    USUAL_FIELD("$host") ", " USUAL_FIELD("$referrer") ", " USUAL_FIELD("$referring_domain") \
    ", " USUAL_FIELD("$browser") ", " USUAL_FIELD("$os") ", " USUAL_FIELD("$device_type")    \
    ", " USUAL_FIELD("$geoip_country_code") ", " USUAL_FIELD("utm_source") ", "              \
    USUAL_FIELD("utm_medium") ", " USUAL_FIELD("utm_campaign") ")"
#define USUAL_TEXT(key)                                                                    \
    "toLowCardinality(tupleElement(JSONExtract(replaceAll(properties, 'null', 'true'), '" \
    USUAL_TUPLE "'), '" key "'))"
#define USUAL_DOUBT "^[-0-9[{]|^false$|true|[[:cntrl:]\"\\\\\\\\\\\\p{Zl}\\\\p{Zp}]"
#define USUAL_VALUE(key)                                                                \
    "coalesce(nullIf(JSONExtractRaw(if(match(" USUAL_TEXT(key) ", '" USUAL_DOUBT "') " \
    "OR ascii(properties) != 123, properties, ''), '" key "'), ''), "                  \
    "if(ascii(properties) = 123, concat('\"', " USUAL_TEXT(key) ", '\"'), ''), '')"
// clang-format on

#define ADD_USUAL_COLUMN(n, key)                                      \
    " ADD COLUMN IF NOT EXISTS " PROPERTY_PREFIX #n " " PROPERTY_TYPE \
    " DEFAULT " USUAL_VALUE(key) " COMMENT '" COLUMN_FILLING ALL_PROJECTS " " key "',"
#define ADD_SLOT_COLUMN(n) " ADD COLUMN IF NOT EXISTS " PROPERTY_PREFIX #n " " PROPERTY_TYPE ","
// clang-format off
#define PROPERTY_COLUMNS_ADD                                                \
    "ALTER TABLE " EVENTS_DATABASE "." QUERY_TABLE                          \
    PROPERTY_SLOTS(ADD_SLOT_COLUMN) USUAL_PROPERTIES(ADD_USUAL_COLUMN)      \
    " ADD COLUMN IF NOT EXISTS " PROPERTY_VERSION " UInt64 DEFAULT 0"
// clang-format on

/* Replaces the slower default that earlier releases gave the usual columns. */
#define MODIFY_USUAL_COLUMN(n, key) \
    ", MODIFY COLUMN " PROPERTY_PREFIX #n " DEFAULT " USUAL_VALUE(key)
#define USUAL_COLUMNS_UPDATE (&USUAL_PROPERTIES(MODIFY_USUAL_COLUMN)[1]) /* no first comma */

/* A new query table has the columns from the start, so the usual ones are ready. */
#define USUAL_COLUMN(n, key)                                                                       \
    PROPERTY_PREFIX #n " " PROPERTY_TYPE                                                           \
                       " DEFAULT " USUAL_VALUE(key) " COMMENT '" COLUMN_READY ALL_PROJECTS " " key \
                                                    "', "
#define SLOT_COLUMN(n) PROPERTY_PREFIX #n " " PROPERTY_TYPE ", "
#define QUERY_TABLE_DEFINITION                                         \
    " (" EVENTS_COLUMNS(COLUMN_DEFINITION) PROPERTY_SLOTS(SLOT_COLUMN) \
        USUAL_PROPERTIES(USUAL_COLUMN) PROPERTY_VERSION " UInt64 DEFAULT 0, " QUERY_TABLE_TAIL

#define QUERY_TABLE_COLUMNS \
    "system.columns WHERE database = '" EVENTS_DATABASE "' AND table = '" QUERY_TABLE "'"
/* The columns `number` and `line`, for each line of each column's comment. */
#define PROPERTY_LINES                                                               \
    "(SELECT toUInt8OrZero(replaceOne(name, '" PROPERTY_PREFIX "', '')) AS number, " \
    "arrayJoin(splitByChar('\\n', comment)) AS line FROM " QUERY_TABLE_COLUMNS       \
    " AND startsWith(name, '" PROPERTY_PREFIX "') AND comment != '')"

#endif
