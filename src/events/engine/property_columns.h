/* property_columns: the engine's side of property_schema.h. These calls block. */
#ifndef ENGINE_PROPERTY_COLUMNS_H
#define ENGINE_PROPERTY_COLUMNS_H

#include "events/engine/query.h"
#include "events/schema/property_sql.h"

struct property_plan {
    struct property_use use;
    unsigned column[PROPERTY_COLUMN_COUNT];
    struct buf sql; /* the rewritten statement; the caller frees it */
};

/* Call these around each statement of the owner that may change a table or a view. */
void property_change_begin(void);
void property_change_end(void);

/* Whether `events` reads the query table, so that the views of PROPERTY_DATABASE are complete. */
bool property_table_is_in_use(void);
/* False unless all the properties that `sql` reads have a filled column for this project. */
bool property_plan_make(struct property_plan *plan, struct slice project, struct slice sql);
/* After the statement has run: false if one of its slots has been given up meanwhile. */
bool property_plan_holds(const struct property_plan *plan, struct slice project);
/* Whether both statements, which must have passed the gate, have the same columns and types. */
bool property_plan_keeps_columns(const struct property_plan *plan, struct library_conn *c,
                                 struct slice sql, const struct library_params *params);

#endif
