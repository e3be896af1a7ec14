/* Statements that are prepared for one use. */
#include "store/sql.h"

#include "base/ensure.h"

static void bind_all(struct sqlite3_stmt *st, const struct sql_arg *args)
{
    int named = 0;

    for (int i = 0; args != NULL && args[i].type != 0; i++) {
        int index = i + 1;

        if (args[i].name != NULL) {
            index = sqlite3_bind_parameter_index(st, args[i].name);
            ensure(index != 0);
            named++;
        }
        if (args[i].type == SQLITE_INTEGER) {
            db_bind_int(st, index, args[i].number);
        } else if (args[i].type == SQLITE_TEXT) {
            db_bind_text(st, index, args[i].bytes);
        } else {
            db_bind_blob(st, index, args[i].bytes);
        }
    }
    ensure(named == 0 || named == sqlite3_bind_parameter_count(st)); /* the rest would be NULL */
}

int sql_each(struct sqlite3 *db, const char *sql, const struct sql_arg *args, sql_row_fn *fn,
             void *ctx, struct err *e)
{
    struct sqlite3_stmt *st = NULL;
    int r = db_prepare(db, sql, &st, e);

    r = r != 0 ? r : sql_each_prepared(st, args, fn, ctx, e);
    sqlite3_finalize(st);
    return r;
}

int sql_each_prepared(struct sqlite3_stmt *st, const struct sql_arg *args, sql_row_fn *fn,
                      void *ctx, struct err *e)
{
    int r = 0;

    bind_all(st, args);
    while (r == 0) {
        r = db_step(st, "run a statement", e);
        if (r <= 0) {
            break;
        }
        r = fn != NULL ? fn(ctx, st, e) : 0;
    }
    sqlite3_reset(st);
    return r < 0 ? r : 0;
}

int sql_run(struct sqlite3 *db, const char *sql, const struct sql_arg *args, struct err *e)
{
    return sql_each(db, sql, args, NULL, NULL, e);
}

static int read_numbers(void *ctx, struct sqlite3_stmt *row, struct err *e)
{
    int64_t *out = ctx;

    (void)e;
    for (int i = 0; i < sqlite3_column_count(row); i++) {
        out[i] = sqlite3_column_int64(row, i);
    }
    return 0;
}

int sql_numbers(struct sqlite3 *db, const char *sql, const struct sql_arg *args, int64_t *out,
                struct err *e)
{
    return sql_each(db, sql, args, read_numbers, out, e);
}

int sql_column_uuid(struct sqlite3_stmt *row, int column, struct uuid *out, struct err *e)
{
    struct slice bytes = db_column(row, column);

    if (bytes.len != sizeof out->byte) {
        return err_set(e, ERR_CORRUPT, "%s holds a UUID of %zu bytes", STORE_FILE, bytes.len);
    }
    memcpy(out->byte, bytes.ptr, bytes.len);
    return 0;
}

int sql_column_copy(struct sqlite3_stmt *row, int column, struct arena *arena, struct slice *out,
                    struct err *e)
{
    struct slice bytes = db_column(row, column);

    *out = slice_of(arena_copy(arena, bytes), bytes.len);
    return out->ptr != NULL ? 0 : err_set(e, ERR_NO_MEMORY, "out of memory for a row");
}
