/* property_columns: the engine's side of property_schema.h. These calls block. */
#ifndef ENGINE_PROPERTY_COLUMNS_H
#define ENGINE_PROPERTY_COLUMNS_H

#include "events/engine/property_plan.h"
#include "events/engine/query.h"

/* Call these around each statement of the owner that may change a table or a view. */
void property_change_begin(void);
void property_change_end(void);

/* Whether events_v2 is in time order, so that the views of PROPERTY_DATABASE are complete. */
bool property_table_is_in_use(void);
/* property_plan_build, with a connection of the owner. */
bool property_plan_make(struct property_plan *plan, struct slice project, struct slice sql);
/* property_plan_keeps_columns on a project's connection. */
bool property_plan_matches(const struct property_plan *plan, struct library_conn *c,
                           struct slice sql, const struct library_params *params);

#endif
