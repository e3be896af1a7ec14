/* sql_parts: the functions of sql.h, for statements that use the named parts of a .sql file. */
#ifndef STORE_SQL_PARTS_H
#define STORE_SQL_PARTS_H

#include "base/sql_file.h"
#include "store/sql.h"

int sql_parts_each(struct sqlite3 *db, const struct sql_scope *scope, const char *sql,
                   const struct sql_arg *args, sql_row_fn *fn, void *ctx, struct err *e) MUST_CHECK;
int sql_parts_run(struct sqlite3 *db, const struct sql_scope *scope, const char *sql,
                  const struct sql_arg *args, struct err *e) MUST_CHECK;
int sql_parts_numbers(struct sqlite3 *db, const struct sql_scope *scope, const char *sql,
                      const struct sql_arg *args, int64_t *out, struct err *e) MUST_CHECK;
/* For a statement that stays prepared. The caller finalizes it. */
int sql_parts_prepare(struct sqlite3 *db, const struct sql_scope *scope, const char *sql,
                      struct sqlite3_stmt **out, struct err *e) MUST_CHECK;

#endif
