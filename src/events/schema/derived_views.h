/* The views `sessions` and `groups`, on both engines. They store nothing and read only other views,
 * which isolate them (views.h). docs/reference/events-table.md defines their columns. */
#ifndef SCHEMA_DERIVED_VIEWS_H
#define SCHEMA_DERIVED_VIEWS_H

#include "events/schema/persons_schema.h"
#include "events/schema/property_schema.h"

// clang-format off

/* Orders events by time, then by arrival. argMin is much faster on a number than on a tuple. */
#define EVENT_ORDER "bitShiftLeft(toInt128(toUnixTimestamp64Micro(timestamp)), 64) + event_id"

/* Two ways to read the JSON text of one of the USUAL_PROPERTIES. */
#define PROPERTY_FROM_JSON(n, key)   "JSONExtractRaw(properties, '" key "')"
#define PROPERTY_FROM_COLUMN(n, key) "CAST(" PROPERTY_PREFIX #n ", 'String')"

#define OR_CONTEXT(value, path) \
    "if(empty(" value ") AND context != '{}', JSONExtractRaw(context, " path "), " value ")"

#define SESSION_EVENTS(events, READ, condition)                                               \
    "SELECT project, session_id AS sent_id, anonymous_id, distinct_id AS sender, timestamp, " \
    EVENT_ORDER " AS place, "                                                                 \
    "event IN ('$pageview', '$screen') OR type IN ('page', 'screen') AS viewed, "             \
    "event = '$autocapture' AS clicked, "                                                     \
    OR_CONTEXT(READ(12, "$current_url"), "'page', 'url'") " AS j_url, "                       \
    OR_CONTEXT(READ(13, "$pathname"), "'page', 'path'") " AS j_path, "                        \
    OR_CONTEXT(READ(15, "$referrer"), "'page', 'referrer'") " AS j_referrer, "                \
    READ(16, "$referring_domain") " AS j_domain, "                                            \
    READ(17, "$browser") " AS j_browser, "                                                    \
    OR_CONTEXT(READ(18, "$os"), "'os', 'name'") " AS j_os, "                                  \
    OR_CONTEXT(READ(19, "$device_type"), "'device', 'type'") " AS j_device, "                 \
    READ(20, "$geoip_country_code") " AS j_country, "                                         \
    OR_CONTEXT(READ(21, "utm_source"), "'campaign', 'source'") " AS j_source, "               \
    OR_CONTEXT(READ(22, "utm_medium"), "'campaign', 'medium'") " AS j_medium, "               \
    OR_CONTEXT(READ(23, "utm_campaign"), "'campaign', 'name'") " AS j_campaign "              \
    "FROM " events " WHERE " condition

/* Segment's SDKs send no session id, so a device's session ends after 30 idle minutes. */
#define DEVICE_WINDOW \
    "OVER (PARTITION BY project, anonymous_id ORDER BY place ROWS UNBOUNDED PRECEDING)"
#define EVENTS_WITH_SESSION(events, READ)                                                         \
    "SELECT *, sent_id AS session FROM (" SESSION_EVENTS(events, READ, "session_id != ''") ") "   \
    "UNION ALL SELECT * EXCEPT opened, concat(anonymous_id, '-', toString("                       \
    "toUnixTimestamp64Milli(assumeNotNull(max(opened) " DEVICE_WINDOW ")))) AS session "          \
    "FROM (SELECT *, if(ifNull(timestamp > lagInFrame(toNullable(timestamp)) " DEVICE_WINDOW      \
    " + toIntervalMinute(30), 1), timestamp, NULL) AS opened "                                    \
    "FROM (" SESSION_EVENTS(events, READ, "session_id = '' AND anonymous_id != ''") "))"

#define SESSION_RAW(pick, value) pick "If(" value ", place, " value " NOT IN ('', 'null'))"
#define SESSION_FIRST(value)     "JSONExtractString(" SESSION_RAW("argMin", value) ")"
#define SESSION_LAST(value)      "JSONExtractString(" SESSION_RAW("argMax", value) ")"

#define SESSION_ROWS(events, READ)                                                                \
    "(SELECT project, session AS session_id, argMax(sender, place) AS distinct_id, "              \
    "min(timestamp) AS started_at, max(timestamp) AS ended_at, "                                  \
    "intDiv(toUnixTimestamp64Micro(ended_at) - toUnixTimestamp64Micro(started_at), 1000000) "     \
    "AS duration, count() AS event_count, countIf(viewed) AS pageview_count, "                    \
    "CAST(if(pageview_count = 0, NULL, pageview_count = 1 AND countIf(clicked) = 0 AND "          \
    "duration < 10), 'Nullable(Bool)') AS is_bounce, "                                            \
    SESSION_FIRST("j_url") " AS entry_url, " SESSION_FIRST("j_path") " AS entry_path, "           \
    SESSION_LAST("j_url") " AS exit_url, " SESSION_LAST("j_path") " AS exit_path, "               \
    "if(" SESSION_RAW("argMin", "j_referrer") " = '\"\"', '$direct', "                            \
    SESSION_FIRST("j_referrer") ") AS referrer, "                                                 \
    "if(referrer = '$direct', referrer, ifNull(nullIf(" SESSION_FIRST("j_domain") ", ''), "       \
    "domain(referrer))) AS referring_domain, "                                                    \
    SESSION_FIRST("j_source") " AS utm_source, " SESSION_FIRST("j_medium") " AS utm_medium, "     \
    SESSION_FIRST("j_campaign") " AS utm_campaign, " SESSION_FIRST("j_browser") " AS browser, "   \
    SESSION_FIRST("j_os") " AS os, " SESSION_FIRST("j_device") " AS device_type, "                \
    SESSION_FIRST("j_country") " AS country "                                                     \
    "FROM (" EVENTS_WITH_SESSION(events, READ) ") GROUP BY project, session)"

#define SESSIONS_SELECT(events, READ)                                                             \
    "SELECT project, session_id, distinct_id, " PERSON_ID_COLUMN ", started_at, ended_at, "       \
    "duration, event_count, pageview_count, is_bounce, entry_url, entry_path, exit_url, "         \
    "exit_path, referrer, referring_domain, utm_source, utm_medium, utm_campaign, browser, os, "  \
    "device_type, country FROM " PERSON_JOIN(SESSION_ROWS(events, READ), "q.person_distinct_ids")

#define SESSIONS_FROM_JSON    SESSIONS_SELECT("q.events", PROPERTY_FROM_JSON)
#define SESSIONS_FROM_COLUMNS SESSIONS_SELECT(PROPERTY_DATABASE ".events", PROPERTY_FROM_COLUMN)

/* Each call adds a pair without a value, so that a group without properties has a row too. */
#define GROUP_CALLS                                                                               \
    "SELECT project, timestamp, " EVENT_ORDER " AS place, type = 'group' AS segment, "            \
    "if(segment, 'segment_group', JSONExtractString(properties, '$group_type')) AS group_type, "  \
    "if(segment, JSONExtractRaw(properties, 'groupId'), JSONExtractRaw(properties, "              \
    "'$group_key')) AS j_key, "                                                                   \
    "if(match(j_key, '^[-0-9]'), j_key, JSONExtractString(j_key)) AS group_key, "                 \
    "arrayJoin(arrayPushBack(if(segment, arrayFilter(p -> p.1 != 'groupId', "                     \
    "JSONExtractKeysAndValuesRaw(properties)), JSONExtractKeysAndValuesRaw(properties, "          \
    "'$group_set')), ('', ''))) AS pair "                                                         \
    "FROM q.events WHERE type = 'group' OR event = '$groupidentify'"

#define GROUPS_SELECT                                                                             \
    "SELECT project, group_type, group_key, min(earliest) AS created_at, "                        \
    "max(latest) AS updated_at, concat('{', arrayStringConcat(arraySort(groupArrayIf("            \
    "concat(toJSONString(name), ':', value), value != '')), ','), '}') AS properties "            \
    "FROM (SELECT project, group_type, group_key, pair.1 AS name, "                               \
    "argMaxIf(pair.2, place, pair.2 != '') AS value, min(timestamp) AS earliest, "                \
    "max(timestamp) AS latest FROM (" GROUP_CALLS ") WHERE group_type != '' AND group_key != '' " \
    "GROUP BY project, group_type, group_key, name) GROUP BY project, group_type, group_key"

// clang-format on

#endif
