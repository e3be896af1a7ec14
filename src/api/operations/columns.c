/* Listing, adding and removing a project's property columns. */
#include "api/api.h"
#include "events/query/property_sql.h"
#include "events/query_table/query_table.h"
#include "store/projects/chosen_columns.h"
#include "store/sql.h"
#include "worker/job.h"

struct listing {
    struct arena *arena;
    struct property_state item[PROPERTY_COLUMN_COUNT];
    const char *origin[PROPERTY_COLUMN_COUNT];
    size_t count;
};

static struct query_table *table_of(const struct call *call)
{
    return call->m->clickhouse != NULL ? call->m->clickhouse->query_table : NULL;
}

static int add_row(void *ctx, struct sqlite3_stmt *row, struct err *e)
{
    struct listing *l = ctx;

    if (l->count == PROPERTY_COLUMN_COUNT) {
        return 1;
    }
    l->origin[l->count] = sqlite3_column_int64(row, 1) != 0 ? "automatic" : "manual";
    return sql_column_copy(row, 0, l->arena, &l->item[l->count++].key, e);
}

static int list_columns(struct call *call, struct err *e)
{
#define KEY(n, key) key,
    static const char *const usual[] = {USUAL_PROPERTIES(KEY)};
    struct listing l = {.arena = call->arena};
    struct store_reader *reader;

    for (; l.count < sizeof usual / sizeof *usual; l.count++) {
        l.item[l.count].key = slice_cstr(usual[l.count]);
        l.origin[l.count] = "built-in";
    }
    int r = call_reader(call, &reader, e);
    r = r != 0 ? r
               : sql_each(store_reader_db(reader),
                          "SELECT property, automatic FROM chosen_columns WHERE project = ?1",
                          SQL_ARGS(SQL_INT(call->project)), add_row, &l, e);
    if (r != 0) {
        return r;
    }
    query_table_find_ready_columns(table_of(call), slice_cstr(call->state), l.item, l.count);
    const char *otherwise = query_table_has_slots(table_of(call)) ? "building" : "off";
    jw_array(call->out, "columns");
    for (size_t i = 0; i < l.count; i++) {
        jw_object(call->out, NULL);
        jw_text(call->out, "property", l.item[i].key);
        jw_cstr(call->out, "origin", l.origin[i]);
        jw_cstr(call->out, "state", l.item[i].ready ? "ready" : otherwise);
        jw_end_object(call->out);
    }
    jw_end_array(call->out);
    return 0;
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
