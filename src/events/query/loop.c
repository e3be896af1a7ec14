/* An attempt reads the property columns if the columns' comments say that all its keys are filled
 * (property_schema.h). If that does not stand, the statement runs again as it was written. */
#include "events/query/loop.h"

#include <stdlib.h>

#include "base/text.h"
#include "events/query/gate.h"
#include "events/query/property_sql.h"
#include "events/query/rewrite.h"
#include "events/schema/sql.h"
#include "events/schema/views.h"

#define ERROR_PART_BYTES ((size_t)900)

struct loop {
    const struct query_backend *backend;
    void *ctx;
    struct slice project;
    struct retry retry;
};

struct plan {
    struct property_use use;
    unsigned column[PROPERTY_COLUMN_COUNT];
    struct buf sql; /* the rewritten statement */
};

/* Frees the statement. */
static bool ask(query_ask_fn *source, void *ctx, struct buf *sql, struct buf *rows)
{
    bool ok = !sql->failed && source(ctx, buf_slice(sql), rows);

    buf_free(sql);
    return ok && !rows->failed;
}

bool property_read_columns(query_ask_fn *owner, void *ctx, struct slice project, struct buf *rows)
{
    struct buf sql = {0};

    buf_put_cstr(&sql,
                 "SELECT substring(line, position(line, ' ') + 1), number FROM " PROPERTY_LINES
                 " WHERE splitByChar(' ', line)[1] IN ('" COLUMN_READY ALL_PROJECTS
                 "', '" COLUMN_READY "' || ");
    sql_put_string(&sql, project);
    buf_put_cstr(&sql, ") SETTINGS max_threads = 1");
    return ask(owner, ctx, &sql, rows);
}

bool property_find_column(struct slice rows, struct slice key, unsigned *column)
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

static bool find_columns(const struct loop *l, const struct property_use *use, unsigned *column)
{
    struct buf rows = {0};
    bool found = property_read_columns(l->backend->ask_owner, l->ctx, l->project, &rows);

    for (size_t i = 0; found && i < use->count; i++) {
        found = property_find_column(buf_slice(&rows), use->key[i], &column[i]);
    }
    buf_free(&rows);
    return found;
}

/* False unless all the properties that `sql` reads have a filled column for this project. */
static bool make_plan(const struct loop *l, struct slice sql, struct plan *plan)
{
    if (sql.len > GATE_SQL_BYTES_MAX || !property_sql_scan(sql, &plan->use) ||
        !find_columns(l, &plan->use, plan->column)) {
        return false;
    }
    property_sql_rewrite(sql, &plan->use, plan->column, &plan->sql);
    return !plan->sql.failed;
}

static bool describe(const struct loop *l, struct slice select, struct buf *columns)
{
    struct buf sql = {0};

    buf_put_cstr(&sql, "DESCRIBE (");
    buf_put_slice(&sql, select);
    buf_put_cstr(&sql, "\n)");
    return ask(l->backend->ask_reader, l->ctx, &sql, columns);
}

/* Whether the result has the columns and types of the original, which must pass the gate too. */
static bool keeps_columns(const struct loop *l, struct slice rewritten, struct slice original)
{
    struct buf before = {0}, after = {0};
    bool same = l->backend->admit(l->ctx, original) && describe(l, rewritten, &after) &&
                describe(l, original, &before) && slice_eq(buf_slice(&before), buf_slice(&after));

    buf_free(&before);
    buf_free(&after);
    return same;
}

/* Whether the plan's outcome may be reported. A failure may only if any run would meet that limit,
 * and a result only if no slot has been given up meanwhile. */
static bool plan_stands(const struct loop *l, const struct plan *plan, unsigned code)
{
    unsigned now[PROPERTY_COLUMN_COUNT] = {0};

    if (needs_strict_run(code)) {
        return false;
    }
    for (size_t i = 0; i < plan->use.count; i++) {
        if (plan->column[i] < PROPERTY_SLOT_COUNT) {
            return find_columns(l, &plan->use, now) && memcmp(now, plan->column, sizeof now) == 0;
        }
    }
    return true;
}

/* True if another attempt must follow. */
static bool attempt(struct loop *l, struct buf *text)
{
    const struct query_backend *backend = l->backend;
    struct slice sql = sql_trim(buf_slice(text));
    struct plan plan = {.sql.limit = GATE_SQL_BYTES_MAX};
    bool columns = !l->retry.as_written;

    if (!backend->begin(l->ctx, l->retry.strict, &sql, &columns)) {
        return false;
    }
    bool planned = columns && make_plan(l, sql, &plan);
    struct slice chosen = planned ? buf_slice(&plan.sql) : sql;
    bool admitted = backend->admit(l->ctx, chosen) &&
                    (!planned || !plan.use.names_may_change || keeps_columns(l, chosen, sql));
    if (admitted) {
        backend->run(l->ctx, chosen);
    }
    struct query_outcome outcome = backend->end(l->ctx, planned);
    bool needs_properties = planned && !(admitted && plan_stands(l, &plan, outcome.code));
    buf_free(&plan.sql);
    if (!needs_properties &&
        (!admitted || (backend->recover != NULL && backend->recover(l->ctx, sql)))) {
        return false;
    }
    return rewrite_for_retry(&l->retry, text, needs_properties, outcome.outage ? 0 : outcome.code,
                             outcome.text);
}

void query_loop(const struct query_backend *backend, void *ctx, struct slice project,
                struct buf *sql, bool strict)
{
    struct loop l = {backend, ctx, project, {.strict = strict}};

    rewrite_describe(sql);
    while (attempt(&l, sql)) {
    }
}

bool query_split_error(struct slice text, struct slice *head, struct slice *tail)
{
    if (text.len <= 2 * ERROR_PART_BYTES) {
        return false;
    }
    *head = text_shorten(text, ERROR_PART_BYTES);
    *tail = slice_from(text, text_shorten(text, text.len - ERROR_PART_BYTES).len);
    return true;
}
