/* Runs the statements of summary.sql. A restore does not migrate the database, so each statement is
 * skipped if its table is missing. */
#include "backup/summary.h"

#include "base/sql_file.h"
#include "os/file.h"
#include "store/pipelines/pipelines.h"
#include "store/sql.h"
#include "store/store.h"

#define CACHE_KIB 4096

SQL_FILE(restore_summary_sql, "src/backup/summary.sql");

static int append_row(void *ctx, struct sqlite3_stmt *row, struct err *e)
{
    struct buf *out = ctx;

    buf_put_slice(out, db_column(row, 0));
    return out->failed ? err_set(e, ERR_NO_MEMORY, "out of memory") : 0;
}

/* Appends a query's rows to `out`. Without `out` and `args`, `sql` may have several statements. */
static int run(struct sqlite3 *db, const char *sql, const struct sql_arg *args, struct buf *out,
               struct err *e)
{
    const struct sql_value *values = SQL_VALUES({"earlier pause", .sql = PIPELINE_EARLIER_PAUSE});
    struct buf text = {0};

    sql_expand(&text, sql, &(struct sql_scope){restore_summary_sql, values, NULL});
    buf_put_char(&text, '\0');
    int r = text.failed ? err_set(e, ERR_NO_MEMORY, "out of memory") : 0;
    if (r == 0) {
        r = out != NULL || args != NULL ? sql_each(db, text.ptr, args, append_row, out, e)
                                        : db_exec(db, text.ptr, e);
    }
    buf_free(&text);
    return r;
}

static int run_if_table(struct sqlite3 *db, const char *table, const char *sql,
                        const struct sql_arg *args, struct err *e)
{
    int64_t found = 0;
    int r = sql_numbers(db, "SELECT 1 FROM main.sqlite_master WHERE name = ?1",
                        SQL_ARGS(SQL_TEXT(slice_cstr(table))), &found, e);

    return r != 0 || found == 0 ? r : run(db, sql, args, NULL, e);
}

static int copy_settings(struct sqlite3 *db, const char *side, struct err *e)
{
    struct buf statements = {0};
    int r = run(db, "{{copy statements}}", SQL_ARGS(SQL_TEXT(slice_cstr(side))), &statements, e);

    buf_put_char(&statements, '\0');
    if (r == 0) {
        r = statements.failed ? err_set(e, ERR_NO_MEMORY, "out of memory")
                              : db_exec(db, statements.ptr, e);
    }
    buf_free(&statements);
    return r;
}

static int compare(struct sqlite3 *db, const char *newer, struct buf *out, struct err *e)
{
    int r = sql_run(db, "ATTACH ?1 AS newer", SQL_ARGS(SQL_TEXT(slice_cstr(newer))), e);

    r = r != 0 ? r : run(db, "{{list projects}}", NULL, NULL, e);
    r = r != 0 ? r : run_if_table(db, "project_deletions", "{{omit deleted projects}}", NULL, e);
    r = r != 0 ? r : copy_settings(db, "main", e);
    r = r != 0 ? r : copy_settings(db, "newer", e);
    return r != 0 ? r : run(db, "{{differences}}", NULL, out, e);
}

static int list_paused(struct sqlite3 *db, bool undoes_deletions, struct buf *out, struct err *e)
{
    int r = run_if_table(db, "pipelines", "{{paused pipelines}}",
                         SQL_ARGS(NAMED_INT(":undoes_deletions", undoes_deletions)), e);

    r = r != 0 ? r : run_if_table(db, "event_retention", "{{paused retentions}}", NULL, e);
    r = r != 0 ? r : run_if_table(db, "project_deletions", "{{paused deletions}}", NULL, e);
    return r != 0 ? r : run(db, "{{paused}}", NULL, out, e);
}

void summary_read(const char *data, const char *newer, bool undoes_deletions,
                  struct restore_summary *out)
{
    char path[OS_PATH_BYTES];
    struct sqlite3 *db = NULL;
    struct err *e = &out->error;

    if (os_is_missing(data, STORE_FILE)) {
        return;
    }
    int r = path_join(path, data, STORE_FILE, e);
    r = r != 0 ? r : db_open(path, SQLITE_OPEN_READWRITE, CACHE_KIB, &db, e);
    if (r == 0) {
        /* Closing then removes the write-ahead log. */
        (void)sqlite3_db_config(db, SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, 0, NULL);
        r = run(db, "{{create tables}}", NULL, NULL, e);
    }
    if (r == 0 && newer != NULL) {
        r = compare(db, newer, &out->differences, e);
        out->compared = r == 0;
    }
    e->code = r != 0 ? r : list_paused(db, undoes_deletions, &out->paused, e);
    sqlite3_close(db);
}

void summary_free(struct restore_summary *summary)
{
    buf_free(&summary->differences);
    buf_free(&summary->paused);
    buf_free(&summary->erased);
}
