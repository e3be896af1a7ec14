/* Each call expands and prepares its statement again, so none of this is for a hot path. */
#include "store/sql_parts.h"

static int expand(struct buf *text, const struct sql_scope *scope, const char *sql, struct err *e)
{
    sql_expand(text, sql, scope);
    buf_put_char(text, '\0');
    return text->failed ? err_set(e, ERR_NO_MEMORY, "out of memory") : 0;
}

int sql_parts_each(struct sqlite3 *db, const struct sql_scope *scope, const char *sql,
                   const struct sql_arg *args, sql_row_fn *fn, void *ctx, struct err *e)
{
    struct buf text = {0};
    int r = expand(&text, scope, sql, e);

    r = r != 0 ? r : sql_each(db, text.ptr, args, fn, ctx, e);
    buf_free(&text);
    return r;
}

int sql_parts_run(struct sqlite3 *db, const struct sql_scope *scope, const char *sql,
                  const struct sql_arg *args, struct err *e)
{
    return sql_parts_each(db, scope, sql, args, NULL, NULL, e);
}

int sql_parts_numbers(struct sqlite3 *db, const struct sql_scope *scope, const char *sql,
                      const struct sql_arg *args, int64_t *out, struct err *e)
{
    struct buf text = {0};
    int r = expand(&text, scope, sql, e);

    r = r != 0 ? r : sql_numbers(db, text.ptr, args, out, e);
    buf_free(&text);
    return r;
}

int sql_parts_prepare(struct sqlite3 *db, const struct sql_scope *scope, const char *sql,
                      struct sqlite3_stmt **out, struct err *e)
{
    struct buf text = {0};
    int r = expand(&text, scope, sql, e);

    r = r != 0 ? r : db_prepare(db, text.ptr, out, e);
    buf_free(&text);
    return r;
}
