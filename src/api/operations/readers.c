/* Printing the users through which projects query an external ClickHouse. */
#include "events/clickhouse/readers/readers.h"

#include "api/api.h"

static const char *const formats[] = {"xml", "sql", "cluster", NULL};

static int print_readers(struct call *call, struct err *e)
{
    const struct clickhouse_options *target = call->m->clickhouse;
    struct slice choice = call_input(call, "format")->text;
    enum readers_format format = READERS_XML;
    struct store_reader *store;

    while (format < READERS_CLUSTER && !slice_eq(choice, slice_cstr(formats[format]))) {
        format++;
    }
    if (call->m->query.readers == NULL && format == READERS_XML && spans_shards(target)) {
        format = READERS_CLUSTER;
    }
    if (format == READERS_CLUSTER && !spans_shards(target)) {
        return err_set(e, ERR_CONFLICT, "set clickhouse_shards to two URLs or more");
    }
    if (format != READERS_CLUSTER && call->m->query.readers == NULL) {
        return err_set(e, ERR_CONFLICT,
                       "set clickhouse_url, and clickhouse_readers to file or sql");
    }
    int r = call_reader(call, &store, e);
    r = r != 0 ? r
               : readers_print(call->m->readers, store_reader_db(store), format, &call->scratch, e);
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
     .input = FIELDS(QUERY_FIELD(TEXT, "format", "A file with the readers and any shards, "
                                 "statements for the readers, or the shards alone",
                                 .choices = formats, .fallback = "xml")),
     .output = FIELDS(FIELD(TEXT, "text", "The definitions, with hashed passwords "
                            "and the shards' secret")),
     .work = print_readers},
    // clang-format on
    {0}};
