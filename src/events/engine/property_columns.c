/* The comments of the columns name other projects' keys, so they are read on a connection of the
 * owner, which no project's statement reaches. */
#include "events/engine/property_columns.h"

#include <stdlib.h>

#include "base/thread.h"
#include "events/engine/gate.h"
#include "events/engine/run.h"
#include "events/schema/sql.h"

/* The last result of query_columns, which takes longer than a small query does. */
static struct {
    pthread_mutex_t lock;
    unsigned changing; /* statements that are running */
    uint64_t changes;  /* statements that have begun or ended */
    bool valid;
    struct buf project, rows;
} last = {.lock = PTHREAD_MUTEX_INITIALIZER};

static void note_change(bool begins)
{
    mutex_lock(&last.lock);
    last.changing = begins ? last.changing + 1 : last.changing - 1;
    last.changes++;
    last.valid = false;
    mutex_unlock(&last.lock);
}

void property_change_begin(void)
{
    note_change(true);
}

void property_change_end(void)
{
    note_change(false);
}

/* Appends the statement's rows to `rows`, and frees the statement. */
static bool read_rows(struct library_conn *c, struct buf *sql, const struct library_params *params,
                      struct buf *rows)
{
    bool ok = !sql->failed;

    if (ok) {
        struct library_answer a;

        library_run(c, buf_slice(sql), SLICE("TSVRaw"), params, &a);
        ok = a.error.len == 0;
        buf_put_slice(rows, a.data);
        library_answer_free(&a);
    }
    buf_free(sql);
    return ok && !rows->failed;
}

/* Reads a line "KEY\tNUMBER" for each filled column, if `events` reads the query table. */
static bool query_columns(struct slice project, struct buf *rows)
{
    struct library_conn c = {0};
    struct buf sql = {0};
    struct err e = {0};

    if (library_open(&c, run_options, &e) != 0) {
        return false;
    }
    buf_put_cstr(&sql,
                 "SELECT substring(line, position(line, ' ') + 1), number FROM " PROPERTY_LINES
                 " WHERE (SELECT position(as_select, '" QUERY_TABLE "') FROM system.tables "
                 "WHERE database = 'q' AND name = 'events') > 0 AND splitByChar(' ', "
                 "line)[1] IN ('" COLUMN_READY ALL_PROJECTS "', '" COLUMN_READY "' || ");
    sql_put_string(&sql, project);
    buf_put_cstr(&sql, ") SETTINGS max_threads = 1");
    bool ok = read_rows(&c, &sql, NULL, rows);
    library_close(&c);
    return ok;
}

static bool read_columns(struct slice project, struct buf *rows)
{
    mutex_lock(&last.lock);
    uint64_t changes = last.changes;
    bool known = last.valid && slice_eq(buf_slice(&last.project), project);
    if (known) {
        buf_put_slice(rows, buf_slice(&last.rows));
    }
    mutex_unlock(&last.lock);
    if (known || !query_columns(project, rows)) {
        return known && !rows->failed;
    }
    mutex_lock(&last.lock);
    if (last.changing == 0 && last.changes == changes) {
        buf_free(&last.project);
        buf_free(&last.rows);
        buf_put_slice(&last.project, project);
        buf_put_slice(&last.rows, buf_slice(rows));
        last.valid = !last.project.failed && !last.rows.failed;
    }
    mutex_unlock(&last.lock);
    return true;
}

bool property_table_is_in_use(void)
{
    struct buf rows = {0};
    bool in_use = read_columns(SLICE(ALL_PROJECTS), &rows) && rows.len != 0;

    buf_free(&rows);
    return in_use;
}

static bool find_column(struct slice rows, struct slice key, unsigned *column)
{
    const char *end;

    while (rows.len != 0 && (end = memchr(rows.ptr, '\n', rows.len)) != NULL) {
        if (slice_starts(rows, key) && rows.ptr[key.len] == '\t') {
            *column = (unsigned)strtoul(rows.ptr + key.len + 1, NULL, 10);
            return true;
        }
        rows = slice_from(rows, (size_t)(end - rows.ptr) + 1);
    }
    return false;
}

static bool find_columns(const struct property_use *use, struct slice project, unsigned *column)
{
    struct buf rows = {0};
    bool found = read_columns(project, &rows);

    for (size_t i = 0; found && i < use->count; i++) {
        found = find_column(buf_slice(&rows), use->key[i], &column[i]);
    }
    buf_free(&rows);
    return found;
}

bool property_plan_make(struct property_plan *plan, struct slice project, struct slice sql)
{
    *plan = (struct property_plan){.sql.limit = GATE_SQL_BYTES_MAX};
    if (sql.len > GATE_SQL_BYTES_MAX || !property_sql_scan(sql, &plan->use) ||
        !find_columns(&plan->use, project, plan->column)) {
        return false;
    }
    property_sql_rewrite(sql, &plan->use, plan->column, &plan->sql);
    return !plan->sql.failed;
}

bool property_plan_holds(const struct property_plan *plan, struct slice project)
{
    unsigned now[PROPERTY_COLUMN_COUNT] = {0};

    for (size_t i = 0; i < plan->use.count; i++) {
        if (plan->column[i] < PROPERTY_SLOT_COUNT) {
            return find_columns(&plan->use, project, now) &&
                   memcmp(now, plan->column, sizeof now) == 0;
        }
    }
    return true;
}

static bool describe(struct library_conn *c, struct slice select,
                     const struct library_params *params, struct buf *columns)
{
    struct buf sql = {0};

    buf_put_cstr(&sql, "DESCRIBE (");
    buf_put_slice(&sql, select);
    buf_put_cstr(&sql, "\n)");
    return read_rows(c, &sql, params, columns);
}

bool property_plan_keeps_columns(const struct property_plan *plan, struct library_conn *c,
                                 struct slice sql, const struct library_params *params)
{
    struct buf before = {0}, after = {0};
    bool same = describe(c, buf_slice(&plan->sql), params, &after) &&
                describe(c, sql, params, &before) &&
                slice_eq(buf_slice(&before), buf_slice(&after));

    buf_free(&before);
    buf_free(&after);
    return same;
}
