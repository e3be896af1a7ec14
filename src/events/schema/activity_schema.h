/* The rows that the traffic report reads.
 *
 * `activity` has one row for each event. The embedded engine replaces it with summaries, in
 * which a row stands for the events of one sender and session in a quarter of an hour
 * (activity.h). So a report must give the same result for both, and divide time no finer. */
#ifndef SCHEMA_ACTIVITY_SCHEMA_H
#define SCHEMA_ACTIVITY_SCHEMA_H

/* A URL parameter of a project's query: "FIRST-LAST", in UTC days since 1970. It asks for
 * summaries, and promises that the statement reads no other days. */
#define ACTIVITY_DAYS_PARAMETER "activity_days"
#define ACTIVITY_DAY_MAX        49000 /* its seconds fit 32 bits */

/* After a statement of the owner with this comment, the engine discards all summaries. */
#define DISCARD_SUMMARIES " /* discard summaries */"

// clang-format off

/* Where Segment's events have what PostHog's have in a property. */
#define IN_CONTEXT(path)    "JSONExtractString(context, " path ")"
#define CONTEXT_PATH        IN_CONTEXT("'page', 'path'")
#define CONTEXT_REFERRER    IN_CONTEXT("'page', 'referrer'")
#define CONTEXT_DOMAIN      "if(JSONExtractRaw(context, 'page', 'referrer') = '\"\"', '$direct', " \
                            "domain(" CONTEXT_REFERRER "))"
#define CONTEXT_DEVICE      IN_CONTEXT("'device', 'type'")
#define CONTEXT_SOURCE      IN_CONTEXT("'campaign', 'source'")
#define CONTEXT_MEDIUM      IN_CONTEXT("'campaign', 'medium'")
#define CONTEXT_CAMPAIGN    IN_CONTEXT("'campaign', 'name'")

/* X(position in `origin`, filter, list, property, context) */
#define ORIGINS(X)                                                        \
    X(1, "referrer", "referrers", "$referring_domain", CONTEXT_DOMAIN)    \
    X(2, "source", "sources", "utm_source", CONTEXT_SOURCE)               \
    X(3, "medium", "mediums", "utm_medium", CONTEXT_MEDIUM)               \
    X(4, "campaign", "campaigns", "utm_campaign", CONTEXT_CAMPAIGN)       \
    X(5, "country", "countries", "$geoip_country_code", "''")             \
    X(6, "device", "devices", "$device_type", CONTEXT_DEVICE)             \
    X(7, "browser", "browsers", "$browser", "''")

/* An origin is the properties' JSON texts, then the context's values as plain text. The separator
 * cannot occur in UTF-8. */
#define ORIGIN_PROPERTY(n, filter, list, property, context) \
    "JSONExtractRaw(properties, '" property "'), '\\xFF',\n    "
#define ORIGIN_CONTEXT(n, filter, list, property, context) context ", '\\xFF',\n    "
#define ORIGIN_SQL \
    "concat(" ORIGINS(ORIGIN_PROPERTY) \
    "if(context = '{}', '', concat(" ORIGINS(ORIGIN_CONTEXT) "'')))"

#define PATH_PROPERTY "JSONExtractString(properties, '$pathname')"
/* Differs for each event and revision. */
#define ACTIVITY_DIGEST "intHash64(event_id) + revision"

/* timestamp     of the first view, or else of the first event
 * began, ended  the times of the first and last event, in microseconds
 * timed         there is no session id, so session_key identifies the device
 * titles        for each event, 'p' and a view's path, or 'e' and another event's name
 * origin        of the first view */
#define ACTIVITY_ROWS                                                                              \
    "SELECT timestamp, toUnixTimestamp64Micro(timestamp) AS began, began AS ended,\n"              \
    "  cityHash64(distinct_id) AS sender, empty(session_id) AS timed,\n"                           \
    "  if(timed, cityHash64(anonymous_id) + 1, cityHash64(session_id)) AS session_key, "           \
    "1 AS sent,\n"                                                                                 \
    "  event IN ('$pageview', '$screen') OR type IN ('page', 'screen') AS views,\n"                \
    "  if(empty(" PATH_PROPERTY ") AND context != '{}', " CONTEXT_PATH ",\n    " PATH_PROPERTY     \
    ") AS path,\n"                                                                                 \
    "  [if(views, concat('p', path), concat('e', if(event = '', type, event)))] AS titles,\n  "    \
    ORIGIN_SQL " AS origin, " ACTIVITY_DIGEST " AS digest\n  FROM events"

/* Replaces the sender with a hash of the person, who can change after a summary is made. */
#define WITH_PERSONS(rows, origin)                                                                 \
    "SELECT timestamp, began, ended, if(linked = 0, sender, linked) AS actor, timed, session_key, "\
    "sent, views, titles, " origin "\n  FROM (" rows ") AS sent_rows\n"                            \
    "  LEFT ANY JOIN (SELECT cityHash64(distinct_id) AS id, cityHash64(person_id) AS linked\n"     \
    "    FROM person_distinct_ids) AS ids ON sender = id"
/* Part of a WITH clause. With summaries, origin_key is a number, which is much faster to group. */
#define ACTIVITY_SQL                                                           \
    "activity AS (" WITH_PERSONS(ACTIVITY_ROWS, "origin AS origin_key") "),\n" \
    "o -> o AS origin_text,\n"

// clang-format on

#endif
