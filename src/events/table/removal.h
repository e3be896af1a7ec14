/* removal: every statement that removes events from ClickHouse is checked, sent and logged here.
 * docs/internals/removals.md has the rules. */
#ifndef QUERY_TABLE_REMOVAL_H
#define QUERY_TABLE_REMOVAL_H

#include "events/clickhouse/script.h"

/* In the condition of a mutation, it shows that the mutation explains no missing event. */
#define OWN_MUTATION_TEXT "sent by Tallyman"

enum removal_reason {
    /* These need a job's script, and a request that SQLite has recorded under the ID. */
    REMOVAL_DELETION, /* a revision */
    REMOVAL_ERASURE,  /* a physical erasure */
    REMOVAL_PROJECT,  /* a deleted project */
    REMOVAL_IMPORT,   /* an undone import */
    REMOVAL_RETENTION,
    /* For these, the caller has just read the rows that stay. */
    REMOVAL_COPY,
    REMOVAL_DAMAGE
};

struct removal_request {
    enum removal_reason reason;
    int64_t id;
};

enum removal_unit {
    REMOVE_BY_TOMBSTONES,
    REMOVE_ROWS,
    REMOVE_PARTS,
    REMOVE_TABLE,
    REMOVE_EMPTY_PARTS
};

struct removal {
    struct removal_request request;
    enum removal_unit unit;
    const char *table;
    /* By unit: the rows to insert, a condition, DROP clauses, or an optional ON CLUSTER. */
    struct slice what;
    int64_t rows;       /* of the first two units, and of the third if it is known */
    int mutations_sync; /* ClickHouse's setting, for REMOVE_ROWS */
};

/* On one shard. If a rule forbids the removal, the script fails and nothing is sent. */
bool removal_run(struct script *s, const struct removal *removal);

#endif
