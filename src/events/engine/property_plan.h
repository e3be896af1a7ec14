/* property_plan: a statement rewritten to read property columns, on either kind of ClickHouse.
 * These calls block. */
#ifndef ENGINE_PROPERTY_PLAN_H
#define ENGINE_PROPERTY_PLAN_H

#include "events/schema/property_sql.h"

/* A connection. `ask` appends a statement's result as TSVRaw, and is false if that fails. */
struct property_source {
    bool (*ask)(void *ctx, struct slice sql, struct buf *rows);
    void *ctx;
};

struct property_plan {
    struct property_source owner; /* the columns' comments name other projects' keys */
    struct slice project;
    struct property_use use;
    unsigned column[PROPERTY_COLUMN_COUNT];
    struct buf sql; /* the rewritten statement; the caller frees it */
};

/* Reads a line "KEY\tNUMBER" for each filled column, if events_v2 is in time order. */
bool property_read_columns(struct property_source owner, struct slice project, struct buf *rows);
/* False unless all the properties that `sql` reads have a filled column for this project. */
bool property_plan_build(struct property_plan *plan, struct property_source owner,
                         struct slice project, struct slice sql);
/* Whether both statements, which must have passed the gate, have the same columns and types. */
bool property_plan_keeps_columns(const struct property_plan *plan, struct property_source reader,
                                 struct slice sql);
/* Whether the plan's outcome, a ClickHouse code or 0, may be reported. A failure may only if any
 * run would meet that limit, and a result only if no slot has been given up meanwhile. */
bool property_plan_stands(const struct property_plan *plan, unsigned code);

#endif
