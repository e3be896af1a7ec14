/* property_columns: the engine's side of property_schema.h. These calls block. */
#ifndef ENGINE_PROPERTY_COLUMNS_H
#define ENGINE_PROPERTY_COLUMNS_H

#include "events/engine/query.h"
#include "events/query/loop.h"

/* Call these around each statement of the owner that may change a table or a view. */
void property_change_begin(void);
void property_change_end(void);

/* Answers property_read_columns on a connection of the owner. It ignores `ctx`. */
query_ask_fn property_ask_owner;
/* A query_ask_fn on this connection. */
bool property_ask(struct library_conn *c, const struct library_params *params, struct slice sql,
                  struct buf *rows);

#endif
