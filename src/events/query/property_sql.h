/* property_sql: finds the properties that a statement reads, and makes it read their columns. */
#ifndef QUERY_PROPERTY_SQL_H
#define QUERY_PROPERTY_SQL_H

#include "base/buf.h"
#include "events/schema/property_schema.h"

struct property_use {
    struct slice key[PROPERTY_COLUMN_COUNT]; /* distinct; they borrow from the statement */
    size_t count;
    bool several_sources;  /* of a column `properties` */
    bool names_may_change; /* a rewrite may name the result's columns differently */
};

/* Whether a column can hold this key: it needs no escaping in SQL, and is not too long. */
bool property_key_is_valid(struct slice key);
bool property_key_is_usual(struct slice key);

/* True if the statement reads `properties`, and only as JSON...(properties, 'key', constants...) of
 * `events` or `person_events`. False whenever that is in doubt. */
bool property_sql_scan(struct slice sql, struct property_use *out);
/* For a statement that passed the scan. column[i] is the number of the column for use->key[i].
 *
 * The new statement either has the same result or fails, so the caller must run the original after
 * a failure. */
void property_sql_rewrite(struct slice sql, const struct property_use *use, const unsigned *column,
                          struct buf *out);

#endif
