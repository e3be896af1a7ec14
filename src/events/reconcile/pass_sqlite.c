/* Runs the statements of pass_sqlite.sql, and turns their rows into input for ClickHouse. */
#include "events/reconcile/pass.h"
#include "store/mutations/suppression.h"
#include "store/mutations/user_erasure.h"
#include "store/queue/imports.h"
#include "store/restore/review.h"
#include "store/sql_parts.h"

SQL_FILE(pass_sqlite_sql, "src/events/reconcile/pass_sqlite.sql");

int pass_each(struct sqlite3 *db, const char *sql, const struct sql_arg *args, sql_row_fn *fn,
              void *ctx, struct err *e)
{
    const struct sql_value *values = SQL_VALUES(
        {"has expired", .sql = DAY_HAS_EXPIRED}, {"restored", .sql = RESTORED_US},
        {"is newest", .sql = MUTATION_IS_NEWEST}, {"is live", .sql = PROJECT_IS_LIVE("project")},
        {"erased ID", .sql = SUPPRESSED_ID}, {"awaiting replaced parts", .sql = STEP_LIFETIME},
        {"is being undone", .sql = IMPORT_IS_BEING_UNDONE},
        {"awaits an undo", .sql = DAY_IS_BEING_UNDONE("d.project", "d.day")},
        {"physically erased ID", .sql = SUPPRESSED_PHYSICALLY});

    return sql_parts_each(db, &(struct sql_scope){pass_sqlite_sql, values, NULL}, sql, args, fn,
                          ctx, e);
}

int pass_copy_numbers(void *out, struct sqlite3_stmt *row, struct err *e)
{
    (void)e;
    for (int i = 0; i < sqlite3_column_count(row); i++) {
        ((int64_t *)out)[i] = sqlite3_column_int64(row, i);
    }
    return 1;
}

struct change {
    const char *sql;
    const struct sql_arg *args;
};

static int run_change(void *ctx, struct store *s, struct err *e)
{
    const struct change *change = ctx;

    return pass_each(store_db(s), change->sql, change->args, NULL, NULL, e);
}

int pass_commit(struct pass *p, const char *sql, const struct sql_arg *args, struct err *e)
{
    return worker_commit(p->job->worker, run_change, &(struct change){sql, args}, e);
}

struct tuples {
    struct sql_list *list;
    struct buf values, fields;
};

static int add_tuple(void *ctx, struct sqlite3_stmt *row, struct err *e)
{
    struct tuples *t = ctx;

    (void)e;
    t->list->last = sqlite3_column_int64(row, 0);
    buf_put_cstr(&t->values, t->list->count == 0 ? "[(" : ",(");
    for (int i = 0; i < sqlite3_column_count(row); i++) {
        bool is_text = sqlite3_column_type(row, i) == SQLITE_TEXT;

        buf_put_cstr(&t->values, i == 0 ? "" : ",");
        if (is_text) {
            statement_put_string(&t->values, db_column(row, i));
        } else {
            buf_put_i64(&t->values, sqlite3_column_int64(row, i));
        }
        if (t->list->count == 0) {
            buf_printf(&t->fields, "%s%s %s", i == 0 ? "" : ", ", sqlite3_column_name(row, i),
                       is_text ? "String" : "UInt64");
        }
    }
    buf_put_char(&t->values, ')');
    t->list->count++;
    return 0;
}

/* ClickHouse parses one string much faster than thousands of literals. */
int pass_list(struct pass *p, const char *sql, const struct sql_arg *args, struct sql_list *list,
              struct err *e)
{
    struct tuples t = {.list = list};

    buf_clear(&list->text);
    list->count = 0;
    int r = pass_each(p->job->db, sql, args, add_tuple, &t, e);
    buf_put_char(&t.values, ']');
    buf_put_cstr(&list->text, "CAST(");
    statement_put_string(&list->text, buf_slice(&t.values));
    buf_put_cstr(&list->text, ", 'Array(Tuple(");
    buf_put_slice(&list->text, buf_slice(&t.fields));
    buf_put_cstr(&list->text, "))')");
    list->text.failed |= t.values.failed || t.fields.failed;
    buf_free(&t.values);
    buf_free(&t.fields);
    return r;
}
