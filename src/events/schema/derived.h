/* derived: the definitions of derived.sql. The views `sessions` and `groups` store nothing and read
 * only other views, which isolate them (views.h). */
#ifndef SCHEMA_DERIVED_H
#define SCHEMA_DERIVED_H

#include "base/sql_file.h"

/* The usual properties come from `properties`, or from their columns. */
extern const struct sql_scope derived_from_json, derived_from_columns;
/* The latter, with a project's view of those columns as {{events}}. */
extern const struct sql_scope derived_from_column_view;
/* For {{event parts}} on a table without property columns: it parses their JSON only once. */
extern const struct sql_scope derived_from_one_parse;

/* Reads the system's tzdata for {{country code}}, at the first call. The server calls it before it
 * starts threads, and derived_put_line calls it too. */
void derived_read_zones(void);
/* Expands a definition for one kind of engine, into one line. */
void derived_put_line(struct buf *out, const char *sql, bool embedded);
/* Lists the part columns whose names occur in `sql` or `more`. Each takes time to plan. */
void derived_put_columns(struct buf *out, struct slice sql, struct slice more);

/* Text that only the current definition of the view `sessions` contains. */
#define SESSIONS_VIEW_MARK "splitByChar"

#endif
