/* working_table: hands a working set (events/table/sessions/working_set.h) to a project's
 * connection, as a temporary view. These calls block.
 *
 * The connection's own project is part of the table's name, so no request can ask for
 * another project's set. */
#ifndef ENGINE_WORKING_TABLE_H
#define ENGINE_WORKING_TABLE_H

#include "events/engine/boot.h"
#include "events/engine/query.h"

/* Reports are correct without sets, so a failure, as on a full disk, is only logged. */
void working_table_prepare(struct engine *engine);
/* For a connection that still has the owner's rights. */
bool working_table_attach(struct library_conn *c, const struct query *q, struct query_error *e);
/* For the self-test: a statement with which `as` reaches another project's set, or nullptr. */
const char *working_table_find_leak(const struct query *as);

#endif
