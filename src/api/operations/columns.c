/* Listing, adding and removing a project's property columns. */
#include "api/api.h"
#include "api/query/api_query.h"
#include "events/query/loop.h"
#include "events/query/property_sql.h"
#include "events/table/query_table.h"
#include "store/projects/chosen_columns.h"
#include "store/sql.h"
#include "worker/job.h"

struct listing {
    struct call *call;
    struct buf filled;
};

static struct query_table *table_of(const struct call *call)
{
    return call->m->clickhouse != NULL ? call->m->clickhouse->query_table : NULL;
}

static void put_column(const struct listing *l, struct slice key, const char *origin)
{
    const char *otherwise = query_table_has_slots(table_of(l->call)) ? "building" : "off";
    bool ready = property_find_column(buf_slice(&l->filled), key, &(unsigned){0});

    jw_object(l->call->out, NULL);
    jw_text(l->call->out, "property", key);
    jw_cstr(l->call->out, "origin", origin);
    jw_cstr(l->call->out, "state", ready ? "ready" : otherwise);
    jw_end_object(l->call->out);
}

static int put_chosen(void *listing, struct sqlite3_stmt *row, struct err *e)
{
    (void)e;
    put_column(listing, db_column(row, 0), sqlite3_column_int(row, 1) ? "automatic" : "manual");
    return 0;
}

static int list_columns(struct call *call, struct err *e)
{
#define KEY(n, key) key,
    static const char *const usual[] = {USUAL_PROPERTIES(KEY)};
    struct listing l = {.call = call};
    struct store_reader *reader;

    if (call_reader(call, &reader, e) != 0) {
        return e->code;
    }
    if (!query_table_has_columns(table_of(call)) ||
        !property_read_columns(manage_ask_writer, call->m, slice_cstr(call->state), &l.filled)) {
        buf_free(&l.filled);
    }
    jw_array(call->out, "columns");
    for (size_t i = 0; i < sizeof usual / sizeof *usual; i++) {
        put_column(&l, slice_cstr(usual[i]), "built-in");
    }
    int r = sql_each(store_reader_db(reader),
                     "SELECT property, automatic FROM chosen_columns WHERE project = ?1",
                     SQL_ARGS(SQL_INT(call->project)), put_chosen, &l, e);
    jw_end_array(call->out);
    buf_free(&l.filled);
    return r;
}

static int copy_project_name(struct call *call, struct err *e)
{
    (void)e;
    memcpy(call->state, call_project(call)->name, PROJECT_NAME_MAX + 1);
    return 0;
}

static int add_column(struct call *call, struct err *e)
{
    struct slice key = call_input(call, "property")->text;

    if (!query_table_has_slots(table_of(call))) {
        return err_set(e, ERR_CONFLICT,
                       "property columns need events_v2 in time order, unreplicated, and the "
                       "rights to alter it");
    }
    if (!property_key_is_valid(key)) {
        return err_set(e, ERR_INVALID_REQUEST,
                       "property must have 1 to %d bytes, without control characters, "
                       "apostrophes, backticks or backslashes",
                       PROPERTY_KEY_BYTES);
    }
    jw_text(call->out, "property", key);
    return property_key_is_usual(key)
               ? 0
               : chosen_columns_add(call->m->store, call->project, key, false, e);
}

static int remove_column(struct call *call, struct err *e)
{
    struct slice key = call_input(call, "property")->text;

    return property_key_is_usual(key)
               ? err_set(e, ERR_CONFLICT, "a built-in column cannot be removed")
               : chosen_columns_remove(call->m->store, call->project, key, e);
}

static int wake(struct call *call, struct err *e)
{
    (void)call;
    (void)e;
    job_wake(JOB_QUERY_TABLE);
    return 0;
}

#define COLUMNS_PATH  PROJECT_PATH "/columns"
#define PROPERTY_HELP "A top-level key of the events' properties"

static const struct field column[] = {
    FIELD(TEXT, "property", PROPERTY_HELP),
    FIELD(TEXT, "origin", "built-in, automatic or manual"),
    FIELD(TEXT, "state", "ready once queries use it, building until then, or off"),
    {0}};

const struct operation columns_operations[] = {
    // clang-format off
    {.id = "list-property-columns", .summary = "List the properties that have a column",
     .method = HTTP_GET, .path = COLUMNS_PATH, .status = 200, .command = "column list",
     .access = ACCESS_PROJECT, .scopes = SCOPE_QUERY_READ | SCOPE_PROJECT_MANAGE,
     .effect = EFFECT_READ, .flags = OPERATION_SLOW_WORK,
     .output = FIELDS(FIELD(OBJECTS, "columns", "The built-in ones first", .members = column)),
     .state_size = PROJECT_NAME_MAX + 1, .prepare = copy_project_name, .work = list_columns},
    {.id = "add-property-column", .summary = "Give a property a column, to speed up its queries",
     .method = HTTP_POST, .path = COLUMNS_PATH, .status = 202, .command = "column add",
     .access = ACCESS_PROJECT, .scopes = SCOPE_PROJECT_MANAGE, .effect = EFFECT_WRITE,
     .flags = OPERATION_IDEMPOTENT,
     .input = FIELDS(FIELD(TEXT, "property", PROPERTY_HELP, .operand = true)),
     .output = FIELDS(FIELD(TEXT, "property", PROPERTY_HELP)), .write = add_column, .reply = wake},
    {.id = "remove-property-column", .summary = "Remove a property's column; the events keep it",
     .method = HTTP_DELETE, .path = COLUMNS_PATH, .status = 204, .command = "column remove",
     .access = ACCESS_PROJECT, .scopes = SCOPE_PROJECT_MANAGE, .effect = EFFECT_WRITE,
     .input = FIELDS(QUERY_FIELD(TEXT, "property", PROPERTY_HELP, .operand = true)),
     .write = remove_column, .reply = wake},
    // clang-format on
    {0}};
