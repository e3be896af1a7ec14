/* The ClickHouse tables and views of persons. They are a copy of store/persons.h. */
#ifndef BASE_PERSONS_SCHEMA_H
#define BASE_PERSONS_SCHEMA_H

#include "events/schema/events_schema.h"

#define PERSONS_TABLE    "persons_v1"
#define PERSON_IDS_TABLE "person_ids_v1"
/* During a migration: the table that will replace it, and afterwards the replaced one. */
#define NEXT_PERSON_IDS_TABLE PERSON_IDS_TABLE "_next"

#define PERSON_TABLE_DEFINITION(columns, more, key)                                        \
    " (project LowCardinality(String), " columns ", version UInt64, is_deleted UInt8" more \
    ") ENGINE = ReplacingMergeTree(version, is_deleted) ORDER BY (project, " key           \
    ") " DURABLE_SETTINGS

#define PERSONS_DEFINITION                                                                         \
    PERSON_TABLE_DEFINITION("person_id UUID, is_identified Bool, created_at DateTime64(3,'UTC'), " \
                            "properties String CODEC(ZSTD(1))",                                    \
                            "", "person_id")
/* The key has a hash, so that a tombstone need not keep the id of an erased user. It begins with
 * `expires` (store/persons/link_expiry.h), so the links that a recent period needs lie together.
 * The server gives that value with each row; the default serves a copy of an earlier table. */
#define PERSON_IDS_DEFINITION                                                                      \
    PERSON_TABLE_DEFINITION("id_hash UUID, distinct_id String, person_id UUID, deleted_us UInt64", \
                            ", expires UInt16 DEFAULT if(startsWith(distinct_id, 'cookieless_'), " \
                            "least(intDiv(version, 86400000000) + 2, 65535), 65535)",              \
                            "expires, id_hash")

// clang-format off
#define PERSONS_VIEW_LIST(D, C) \
    D("project") ", " C("person_id") ", " C("is_identified") ", " C("created_at") ", " \
    C("properties")
// clang-format on
#define PERSON_IDS_VIEW_LIST(D, C) D("project") ", " C("distinct_id") ", " C("person_id")
#define LINKS_VIEW_LIST(D, C)      C("distinct_id") ", " C("person_id") ", " C("expires")
/* With a list of columns, the view can be created while the table still lacks `expires`. */
#define LINKS_VIEW_COLUMNS " (distinct_id String, person_id UUID, expires UInt16)"

/* ClickHouse's form of person_id_hash. */
#define ID_HASH(project, id) "substring(SHA256(concat(" project ", char(0), " id ")), 1, 16)"
/* The user to whom a row of events belongs. A correction that only removed the ID has left the
 * user's data in `original`. */
#define ORIGINAL_ID "simpleJSONExtractString(original, 'distinct_id')"
#define USER_OF_ROW "if(distinct_id = '', " ORIGINAL_ID ", distinct_id)"
#define CHANGED_MS  "toUnixTimestamp64Milli(ifNull(corrected_at, received_at))"

/* Adds person_id to rows with a project and a distinct_id. `ids` is the view person_distinct_ids.
 * An id without a person gets its own hash, as in person_id_hash. */
#define PERSON_ID_COLUMN                                            \
    "ifNull(linked, toUUID(UUIDNumToString(toFixedString(" ID_HASH( \
        "project", "distinct_id") ", 16)))) AS person_id"
#define PERSON_JOIN(rows, ids)                                \
    rows " AS e LEFT ANY JOIN (SELECT project, distinct_id, " \
         "toNullable(person_id) AS linked FROM " ids ") AS i USING (project, distinct_id)"
#define PERSON_EVENTS_SELECT(events, ids) \
    "SELECT " EVENTS_VIEW_COLUMNS ", " PERSON_ID_COLUMN " FROM " PERSON_JOIN(events, ids)

/* X(name, definition) */
#define PERSON_TABLES(X) \
    X(PERSONS_TABLE, PERSONS_DEFINITION) X(PERSON_IDS_TABLE, PERSON_IDS_DEFINITION)

#endif
