/* timeline: recognizes a statement that reads only the events of one distinct_id. */
#ifndef QUERY_TIMELINE_H
#define QUERY_TIMELINE_H

#include <stdbool.h>

#include "base/buf.h"

/* True for `SELECT ... FROM events WHERE ... AND distinct_id = 'id' AND ...` without subqueries or
 * joins, and false whenever that is in doubt. Then *id borrows from `sql`, and `out` gets the
 * statement on TIMELINE_VIEW (views.h). */
bool timeline_rewrite(struct slice sql, struct slice *id, struct buf *out);

#endif
