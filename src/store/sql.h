/* sql: prepares, binds and runs a statement in one call, for paths that are not hot enough to keep
 * their statements prepared. Parameters are ?1, ?2, ... in the order of SQL_ARGS, or they all
 * have names, such as :project. Named arguments must be exactly those of the statement. */
#ifndef STORE_SQL_H
#define STORE_SQL_H

#include "base/arena.h"
#include "base/uuid.h"
#include "store/db.h"

struct sql_arg {
    int type; /* SQLITE_INTEGER, SQLITE_TEXT or SQLITE_BLOB; 0 ends the list */
    int64_t number;
    struct slice bytes;
    const char *name; /* with its colon, or NULL */
};
// clang-format off
#define SQL_INT(value)  {.type = SQLITE_INTEGER, .number = (value)}
#define SQL_TEXT(value) {.type = SQLITE_TEXT, .bytes = (value)}
#define SQL_BLOB(value) {.type = SQLITE_BLOB, .bytes = (value)}
#define SQL_UUID(value) SQL_BLOB(slice_of((value)->byte, sizeof(struct uuid)))
#define SQL_ARGS(...)   (const struct sql_arg[]){__VA_ARGS__, {0}}

#define NAMED_INT(key, value)  {.name = (key), .type = SQLITE_INTEGER, .number = (value)}
#define NAMED_TEXT(key, value) {.name = (key), .type = SQLITE_TEXT, .bytes = (value)}
#define NAMED_UUID(key, value) \
    {.name = (key), .type = SQLITE_BLOB, .bytes = slice_of((value)->byte, sizeof(struct uuid))}
// clang-format on

/* Returns 0 to continue, a positive number to stop, or an error. */
typedef int sql_row_fn(void *ctx, struct sqlite3_stmt *row, struct err *e);

/* These return 0 or an error. args may be NULL. */
int sql_each(struct sqlite3 *db, const char *sql, const struct sql_arg *args, sql_row_fn *fn,
             void *ctx, struct err *e) MUST_CHECK;
/* The same for a statement that stays prepared. It is left reset. */
int sql_each_prepared(struct sqlite3_stmt *st, const struct sql_arg *args, sql_row_fn *fn,
                      void *ctx, struct err *e) MUST_CHECK;
int sql_run(struct sqlite3 *db, const char *sql, const struct sql_arg *args,
            struct err *e) MUST_CHECK;
/* Stores each column of the only row in out[], which stays unchanged if there is no row. */
int sql_numbers(struct sqlite3 *db, const char *sql, const struct sql_arg *args, int64_t *out,
                struct err *e) MUST_CHECK;

int sql_column_uuid(struct sqlite3_stmt *row, int column, struct uuid *out,
                    struct err *e) MUST_CHECK;
int sql_column_copy(struct sqlite3_stmt *row, int column, struct arena *arena, struct slice *out,
                    struct err *e) MUST_CHECK;

#endif
