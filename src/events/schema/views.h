/* The views that projects query, on both engines.
 *
 * Projects share parts, so filtering rows is not enough: dictionaries, indexes and the sparse
 * encoding also reflect other projects' rows. docs/internals/sandbox.md explains each measure. */
#ifndef SCHEMA_VIEWS_H
#define SCHEMA_VIEWS_H

#include <stdbool.h>

#include "events/schema/code.h"
#include "events/schema/derived.h"
#include "events/schema/persons_schema.h"
#include "events/schema/property_schema.h"

/* A LowCardinality(String) column. toString rebuilds the dictionary from the rows that passed the
 * row policy, and identity hides the column from index analysis. */
#define ISOLATED_DICTIONARY(name) "materialize(identity(toString(" name "))) AS " name
/* Any other column. materialize removes the sparse encoding. Only a strict run hides it from index
 * analysis. Shards have a form of their own (shard_indexes.c). */
#define ISOLATED_COLUMN(name) "materialize(if(strict, identity(" name "), " name ")) AS " name

/* How a view recognizes a strict run. A reader on an external server cannot change settings. */
#define STRICT_SETTING  "use_skip_indexes"
#define STRICT_QUERY_ID "tallyman-strict-"
#define EMBEDDED_STRICT "NOT getSetting('" STRICT_SETTING "')"
#define EXTERNAL_STRICT "startsWith(initialQueryID(), '" STRICT_QUERY_ID "')"

/* The scalar subquery makes `strict` a constant, so that the planner removes the unused branch. */
// clang-format off
#define ROWS_ISOLATED_BY(column, strict, list, isolated, plain, table, condition)             \
    "WITH (SELECT " strict ") AS strict SELECT " list(ISOLATED_DICTIONARY, column)            \
    isolated " FROM (SELECT " list(PLAIN_COLUMN, PLAIN_COLUMN) plain                          \
    " FROM " EVENTS_DATABASE "." table " FINAL WHERE is_deleted = 0" condition ")"
// clang-format on
#define ISOLATED_ROWS_WITH(strict, list, isolated, plain, table, condition) \
    ROWS_ISOLATED_BY(ISOLATED_COLUMN, strict, list, isolated, plain, table, condition)
#define ISOLATED_ROWS(strict, list, table, condition) \
    ISOLATED_ROWS_WITH(strict, list, "", "", table, condition)
#define OWN_PROJECT " AND project = getSetting('log_comment')"

/* A view of the embedded engine, which shows a connection only its own project. */
#define EMBEDDED_VIEW(name, list, table)                                              \
    "CREATE VIEW q." name " DEFINER = viewer SQL SECURITY DEFINER AS " ISOLATED_ROWS( \
        EMBEDDED_STRICT, list, table, OWN_PROJECT)

/* person_events on the embedded engine, where all rows have the same project. `more` is "" or
 * further columns. The hash of an id without a person is computed once for each block. */
#define EMBEDDED_PERSON_EVENTS(database, more)                                              \
    "CREATE VIEW " database ".person_events DEFINER = viewer SQL SECURITY DEFINER AS "      \
    "SELECT " EVENTS_VIEW_COLUMNS more ", ifNull(linked, CAST(toUUID(UUIDNumToString("      \
    "toFixedString(substring(SHA256(concat(concat(getSetting('log_comment'), char(0)), "    \
    "toLowCardinality(distinct_id))), 1, 16), 16))), 'UUID')) AS person_id FROM " database  \
    ".events AS e LEFT ANY JOIN (SELECT distinct_id, toNullable(person_id) AS linked FROM " \
    "q.person_distinct_ids) AS i USING (distinct_id)"

/* A view of the embedded engine on top of its other views. */
#define EMBEDDED_DERIVED(name, select) \
    "CREATE VIEW q." name " DEFINER = viewer SQL SECURITY DEFINER AS " select

/* The views that a statement reads when property_sql.h has rewritten it. */
#define PLAIN_SLOT(n)          ", " PROPERTY_PREFIX #n
#define PLAIN_USUAL(n, key)    PLAIN_SLOT(n)
#define ISOLATED_SLOT(n)       ", " ISOLATED_DICTIONARY(PROPERTY_PREFIX #n)
#define ISOLATED_USUAL(n, key) ISOLATED_SLOT(n)
#define PLAIN_PROPERTIES       PROPERTY_SLOTS(PLAIN_SLOT) USUAL_PROPERTIES(PLAIN_USUAL)
#define ISOLATED_PROPERTIES    PROPERTY_SLOTS(ISOLATED_SLOT) USUAL_PROPERTIES(ISOLATED_USUAL)
#define PROPERTY_EVENTS_VIEW                                                          \
    "CREATE VIEW " PROPERTY_DATABASE ".events DEFINER = viewer SQL SECURITY DEFINER " \
    "AS " ISOLATED_ROWS_WITH(EMBEDDED_STRICT, EVENTS_VIEW_LIST, ISOLATED_PROPERTIES,  \
                             PLAIN_PROPERTIES, EVENTS_TABLE, OWN_PROJECT)

/* `events` for the one distinct_id in TIMELINE_SETTING. FINAL holds a block of each overlapping
 * part in memory, so this selects the rows by their key first, which keeps all their revisions. */
#define TIMELINE_NAME    "user_events"
#define TIMELINE_SETTING "insert_deduplication_token"
// clang-format off
#define TIMELINE_VIEW                                                                           \
    "CREATE VIEW " PROPERTY_DATABASE "." TIMELINE_NAME " DEFINER = viewer SQL "      \
    "SECURITY DEFINER AS WITH (SELECT " EMBEDDED_STRICT ") AS strict SELECT "                   \
    EVENTS_VIEW_LIST(ISOLATED_DICTIONARY, ISOLATED_COLUMN) " FROM (SELECT " EVENTS_VIEW_COLUMNS \
    " FROM " EVENTS_DATABASE "." EVENTS_TABLE " FINAL PREWHERE (received_at, uuid) IN (SELECT "  \
    "received_at, uuid FROM " EVENTS_DATABASE "." EVENTS_TABLE " WHERE distinct_id = "           \
    "getSetting('" TIMELINE_SETTING "')" OWN_PROJECT ") WHERE is_deleted = 0" OWN_PROJECT ")"
// clang-format on

/* A statement that begins with the first text, {{with dated links}}, can leave out expired links.
 * manage_query_execute puts the second in its place if the view cannot be used. */
#define WITH_DATED_LINKS                                                                  \
    "WITH dated_links AS (SELECT distinct_id, person_id, expires FROM " PROPERTY_DATABASE \
    "." LINKS_VIEW ")"
#define WITH_LASTING_LINKS                                                       \
    "WITH dated_links AS (SELECT distinct_id, person_id, 65535 AS expires FROM " \
    "person_distinct_ids)"

/* The SELECT of a view on an external server, where row policies select the project. */
#define EXTERNAL_ROWS(list, table) ISOLATED_ROWS(EXTERNAL_STRICT, list, table, "")
#define EXTERNAL_EVENTS            EXTERNAL_ROWS(EVENTS_VIEW_LIST, EVENTS_TABLE)
#define EXTERNAL_RAW_EVENTS        EXTERNAL_ROWS(RAW_EVENTS_VIEW_LIST, EVENTS_TABLE)

/* X(name, select): the views on an external server that follow the tables of persons.
 * Expand them with derived.h. */
#define PERSON_VIEWS(X)                                                             \
    X("persons", EXTERNAL_ROWS(PERSONS_VIEW_LIST, PERSONS_TABLE))                   \
    X("person_distinct_ids", EXTERNAL_ROWS(PERSON_IDS_VIEW_LIST, PERSON_IDS_TABLE)) \
    X("person_events", PERSON_EVENTS_SELECT("q.events", "q.person_distinct_ids"))   \
    X("sessions", "{{sessions}}")                                                   \
    X("groups", "{{groups}}")

/* For the self-tests. Yields 'a', or fails if a filtered row's value stays in the dictionary. */
// clang-format off
#define DICTIONARY_PROBE                                                    \
    "SELECT toFixedString(x, 1) FROM (SELECT " ISOLATED_DICTIONARY("x")     \
    " FROM (SELECT toLowCardinality(arrayJoin(['a', 'foreign'])) AS x LIMIT 1))"
// clang-format on

/* Index analysis applies a query's functions to index entries of all projects. So a query that
 * failed with this ClickHouse code is repeated as a strict run, and only that outcome is reported.
 * The exceptions are the time limit, a quota, cancellation and the result limits. */
static inline bool needs_strict_run(unsigned code)
{
    return code != 0 && code != CODE_TIMEOUT && code != CODE_QUOTA_EXCEEDED &&
           code != CODE_CANCELLED && code != CODE_TOO_MANY_ROWS_OR_BYTES;
}

#endif
