/* Runs a statement of the owner, who has all rights.
 *
 * Power failure: ClickHouse writes a part under a temporary name, syncs its files and its
 * directory, renames it, and syncs the directory again; the directory that holds the new name it
 * does not sync, and a part whose name is lost is thrown away at the next start. So after a
 * statement that wrote rows the table's directory is synced here, and only then is it answered.
 * part_sync.h does the same for merged parts.
 * Before the answer the outcome is unknown to the client, who sends the same rows again. */
#include "events/engine/boot.h"
#include "events/engine/property_columns.h"
#include "events/engine/run_internal.h"
#include "events/schema/code.h"
#include "events/schema/sql.h"

#define OWNER_RESULT_BYTES_MAX "268435456"

static bool put_settings(struct library_conn *c, const struct query *q, struct query_error *e)
{
    struct buf set = {0};
    bool ok = true;

    if (q->database.len != 0) {
        buf_put_cstr(&set, "USE ");
        sql_put_name(&set, q->database);
        ok = run_command(c, &set, e);
        buf_clear(&set);
    }
    /* The server's statements are small and repeat, so compiling them costs more than it saves. */
    buf_printf(&set,
               "SET " QUICK_PLANNING ", " NO_COMPILING
               ", max_result_bytes = " OWNER_RESULT_BYTES_MAX
               ", result_overflow_mode = 'throw', async_insert = 0, max_threads = %llu",
               (unsigned long long)q->budget->threads);
    for (size_t i = 0; i < q->setting_count; i++) {
        buf_put_cstr(&set, ", ");
        buf_put_slice(&set, q->setting[i].name);
        buf_put_cstr(&set, " = ");
        sql_put_string(&set, q->setting[i].value);
    }
    ok = ok && run_command(c, &set, e);
    buf_free(&set);
    return ok && (!q->reading || run_command_text(c, "SET readonly = 2", e));
}

static bool may_change_schema(struct slice sql)
{
    struct sql_reader r = {sql};
    struct sql_token first = sql_next(&r);

    return memchr(sql.ptr, ';', sql.len) != NULL ||
           !(sql_is_word(&first, "SELECT") || sql_is_word(&first, "WITH") ||
             sql_is_word(&first, "INSERT"));
}

static void run_statement(struct library_conn *c, struct query *q, struct run_result *out)
{
    struct library_params params = {q->param, q->param_count};
    struct slice head = q->sql.len != 0 ? q->sql : q->body;
    struct sql_shape shape;
    struct buf joined = {0};

    sql_shape(head, &shape);
    if (shape.insert_rows && (q->sql.len == 0 || sql_trim(shape.rows).len == 0)) {
        struct slice rows = q->sql.len != 0 ? q->body : shape.rows;

        library_insert(c, shape.head, shape.format, &params, rows, &out->answer);
        (void)run_failed(&out->answer, &out->error);
        return;
    }
    if (shape.format.len != 0) {
        out->format = shape.format;
    }
    if (run_join(q, &joined, &out->error)) {
        bool changes = may_change_schema(buf_slice(&joined));

        if (changes) {
            property_change_begin();
        }
        library_run(c, buf_slice(&joined), q->format, &params, &out->answer);
        if (changes) {
            property_change_end();
        }
        (void)run_failed(&out->answer, &out->error);
    }
    buf_free(&joined);
}

static void sync_commit(const struct query *q, struct run_result *out)
{
    static const char *const naming[] = {"CREATE", "EXCHANGE", "RENAME", NULL};
    struct sql_token first = sql_next(&(struct sql_reader){q->sql});
    struct err e = {0};
    int r = 0;

    if (first.kind == SQL_END) {
        first = sql_next(&(struct sql_reader){q->body});
    }
    if (out->error.code == 0 && sql_is_any(&first, naming)) {
        r = boot_follow_tables(q->engine, &e);
    }
    /* ALTER ... DELETE writes no rows, but records its work in the same directory. */
    if (out->error.code == 0 && r == 0 &&
        (out->answer.rows_written != 0 || sql_is_word(&first, "ALTER"))) {
        r = boot_sync_tables(q->engine, &e);
    }
    if (r != 0) {
        query_fail(&out->error, CODE_CANNOT_FSYNC,
                   "the table's directory could not be synced: whether the rows are kept is "
                   "not known");
    }
}

void run_owner(struct query *q, struct run_result *out)
{
    struct library_conn c = {0};

    if (!run_open(&c, &out->error)) {
        return;
    }
    if (put_settings(&c, q, &out->error)) {
        run_statement(&c, q, out);
    }
    library_close(&c);
    sync_commit(q, out);
}
