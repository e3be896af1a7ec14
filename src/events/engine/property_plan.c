/* The columns' comments say which keys are filled (property_schema.h). */
#include "events/engine/property_plan.h"

#include <stdlib.h>

#include "events/engine/gate.h"
#include "events/schema/sql.h"
#include "events/schema/views.h"

/* Frees the statement. */
static bool ask(struct property_source source, struct buf *sql, struct buf *rows)
{
    bool ok = !sql->failed && source.ask(source.ctx, buf_slice(sql), rows);

    buf_free(sql);
    return ok && !rows->failed;
}

bool property_read_columns(struct property_source owner, struct slice project, struct buf *rows)
{
    struct buf sql = {0};

    buf_put_cstr(&sql,
                 "SELECT substring(line, position(line, ' ') + 1), number FROM " PROPERTY_LINES
                 " WHERE splitByChar(' ', line)[1] IN ('" COLUMN_READY ALL_PROJECTS
                 "', '" COLUMN_READY "' || ");
    sql_put_string(&sql, project);
    buf_put_cstr(&sql, ") SETTINGS max_threads = 1");
    return ask(owner, &sql, rows);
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

static bool find_columns(const struct property_plan *plan, unsigned *column)
{
    struct buf rows = {0};
    bool found = property_read_columns(plan->owner, plan->project, &rows);

    for (size_t i = 0; found && i < plan->use.count; i++) {
        found = find_column(buf_slice(&rows), plan->use.key[i], &column[i]);
    }
    buf_free(&rows);
    return found;
}

bool property_plan_build(struct property_plan *plan, struct property_source owner,
                         struct slice project, struct slice sql)
{
    *plan =
        (struct property_plan){.owner = owner, .project = project, .sql.limit = GATE_SQL_BYTES_MAX};
    if (sql.len > GATE_SQL_BYTES_MAX || !property_sql_scan(sql, &plan->use) ||
        !find_columns(plan, plan->column)) {
        return false;
    }
    property_sql_rewrite(sql, &plan->use, plan->column, &plan->sql);
    return !plan->sql.failed;
}

static bool describe(struct property_source reader, struct slice select, struct buf *columns)
{
    struct buf sql = {0};

    buf_put_cstr(&sql, "DESCRIBE (");
    buf_put_slice(&sql, select);
    buf_put_cstr(&sql, "\n)");
    return ask(reader, &sql, columns);
}

bool property_plan_keeps_columns(const struct property_plan *plan, struct property_source reader,
                                 struct slice sql)
{
    struct buf before = {0}, after = {0};
    bool same = describe(reader, buf_slice(&plan->sql), &after) && describe(reader, sql, &before) &&
                slice_eq(buf_slice(&before), buf_slice(&after));

    buf_free(&before);
    buf_free(&after);
    return same;
}

bool property_plan_stands(const struct property_plan *plan, unsigned code)
{
    unsigned now[PROPERTY_COLUMN_COUNT] = {0};

    if (needs_strict_run(code)) {
        return false;
    }
    for (size_t i = 0; i < plan->use.count; i++) {
        if (plan->column[i] < PROPERTY_SLOT_COUNT) {
            return find_columns(plan, now) && memcmp(now, plan->column, sizeof now) == 0;
        }
    }
    return true;
}
