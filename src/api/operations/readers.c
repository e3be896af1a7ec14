/* Printing the users through which projects query an external ClickHouse. */
#include "events/clickhouse/readers/readers.h"

#include "api/api.h"

static const char *const formats[] = {"xml", "sql", NULL};

static int print_readers(struct call *call, struct err *e)
{
    struct readers *all = call->m->query.readers;
    bool sql = slice_eq(call_input(call, "format")->text, SLICE("sql"));
    struct store_reader *store;

    if (all == NULL) {
        return err_set(e, ERR_CONFLICT,
                       "set clickhouse_url, and clickhouse_readers to file or sql");
    }
    int r = call_reader(call, &store, e);
    r = r != 0 ? r : readers_print(all, store_reader_db(store), sql, &call->scratch, e);
    jw_text(call->out, "text", buf_slice(&call->scratch));
    return r;
}

const struct operation readers_operations[] = {
    // clang-format off
    {.id = "get-clickhouse-readers",
     .summary = "Print the restricted users through which projects query an external ClickHouse",
     .method = HTTP_GET, .path = "/api/v1/clickhouse/readers", .status = 200,
     .access = ACCESS_INSTANCE, .scopes = SCOPE_INSTANCE_ADMIN, .effect = EFFECT_READ,
     .flags = OPERATION_NO_MCP | OPERATION_SLOW_WORK, .command = "clickhouse readers",
     .input = FIELDS(QUERY_FIELD(TEXT, "format", "A users.d file, or statements",
                                 .choices = formats, .fallback = "xml")),
     .output = FIELDS(FIELD(TEXT, "text", "The definitions, with hashed passwords")),
     .work = print_readers},
    // clang-format on
    {0}};
