/* hints: advice in the error of a query. Messages are NUL-terminated. */
#ifndef API_QUERY_HINTS_H
#define API_QUERY_HINTS_H

#include "base/buf.h"

/* Puts the hint before the final " (CODE_NAME)", because clients drop what follows that. */
void query_put_hint(struct buf *message, const char *hint);
/* Adds advice for common mistakes and for limits to a message about `sql`. */
void query_add_hint(struct buf *message, struct slice sql, bool embedded);

#endif
