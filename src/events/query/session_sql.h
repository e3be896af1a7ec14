/* session_sql: recognizes a statement that reads the view `sessions`. */
#ifndef QUERY_SESSION_SQL_H
#define QUERY_SESSION_SQL_H

#include "base/buf.h"

/* False if it does not, or whenever that is in doubt. Otherwise `rest` can follow
 * "WITH sessions AS (...)", and `condition` gets what every session that it uses meets: a condition
 * on started_at alone, or nothing. */
bool session_sql_split(struct slice sql, struct buf *rest, struct buf *condition);

#endif
