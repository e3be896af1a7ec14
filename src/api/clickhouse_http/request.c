/* A setting that could change a result is refused rather than ignored. */
#include "api/clickhouse_http/request.h"

#include <stdarg.h>
#include <stdio.h>

#include "base/hash.h"
#include "events/engine/engine_protocol.h"
#include "events/query/rewrite.h"
#include "events/schema/code.h"
#include "events/schema/sql.h"
#include "net/net.h"
#include "os/os.h"
#include "os/tzdata.h"
#include "json/read.h"

#define ID_BYTES_MAX 128u
#define SHOWN(text)  (int)((text).len < 80 ? (text).len : 80), (text).ptr

/* X(name, value): settings that clients may send, and their values in system.settings. Only those
 * that take_pair names have an effect. */
#define ACCEPTED_SETTINGS(X)                               \
    X("enable_http_compression", "0")                      \
    X("session_timezone", "UTC")                           \
    X("limit", "0")                                        \
    X("max_result_rows", "0")                              \
    X("result_overflow_mode", "throw")                     \
    X("http_zlib_compression_level", "1")                  \
    X("network_compression_method", "LZ4")                 \
    X("cancel_http_readonly_queries_on_client_close", "0") \
    X("send_progress_in_http_headers", "0")                \
    X("http_headers_progress_interval_ms", "100")          \
    X("http_wait_end_of_query", "1")                       \
    X("max_execution_time", "0")                           \
    X("max_threads", "0")                                  \
    X("max_block_size", "65409")                           \
    X("select_sequential_consistency", "0")                \
    X("async_insert", "0")                                 \
    X("wait_for_async_insert", "1")                        \
    X("log_comment", "")                                   \
    X("readonly", "1")

#define NAME(name, value) name,
#define ROW(name, value)  "('" name "', '" value "'), "
#define FORMAT(name)      name,

static const char *const ignored[] = {ACCEPTED_SETTINGS(NAME) "session_id",
                                      "session_timeout",
                                      "session_check",
                                      "close_session",
                                      "quota_key",
                                      "buffer_size",
                                      "wait_end_of_query",
                                      NULL};
static const char *const formats[] = {ENGINE_PROJECT_FORMATS(FORMAT) NULL};

/* Settings that may be sent with the value that they always have. */
static const struct {
    const char *name, *value;
} fixed[] = {{"date_time_input_format", "best_effort"},
             {"date_time_output_format", "simple"},
             {"output_format_json_quote_64bit_integers", "0"},
             {"decompress", "0"}};

static const char settings_table[] =
    "(SELECT row.1 AS name, row.2 AS value, 0 AS changed, 0 AS readonly FROM (SELECT "
    "arrayJoin([" ACCEPTED_SETTINGS(ROW) "('date_time_input_format', 'best_effort')]) AS row))";

/* The URL's parameters, after the headers that they override. */
struct options {
    struct slice sql, format, database;
    uint64_t limit, max_result_rows;
    bool http_compression, may_overflow;
};

int client_fail(struct client_error *e, unsigned code, const char *format, ...)
{
    va_list args;

    e->code = code;
    va_start(args, format);
    (void)vsnprintf(e->text, sizeof e->text, format, args);
    va_end(args);
    return ERR_INVALID_QUERY;
}

static bool is(struct slice text, const char *word)
{
    return slice_eq(text, slice_cstr(word));
}

static bool is_on(struct slice value)
{
    return is(value, "1") || slice_eq_fold(value, SLICE("true"));
}

static const char *find(struct slice name, const char *const *list)
{
    while (*list != NULL && !slice_eq_fold(name, slice_cstr(*list))) {
        list++;
    }
    return *list;
}

static int check_setting(struct slice name, struct slice value, struct client_error *e)
{
    for (size_t i = 0; i < sizeof fixed / sizeof *fixed; i++) {
        if (is(name, fixed[i].name) && is(value, fixed[i].value)) {
            return 0;
        }
    }
    const char *known = find(name, ignored);

    return known != NULL && is(name, known) /* take_pair would miss `LIMIT` */
               ? 0
               : client_fail(e, CODE_READONLY, "the setting %.*s cannot be changed here; remove it",
                             SHOWN(name));
}

static int take_number(struct slice name, struct slice value, uint64_t *out, struct client_error *e)
{
    return json_u64(value, out)
               ? 0
               : client_fail(e, CODE_BAD_ARGUMENTS, "%.*s is not a number", SHOWN(name));
}

/* ClickHouse checks that the zone exists. */
static int take_zone(struct client_query *q, struct slice zone, struct client_error *e)
{
    q->zone = zone.len != 0 ? zone : SLICE("UTC");
    return tzdata_is_name(q->zone)
               ? 0
               : client_fail(e, CODE_BAD_ARGUMENTS,
                             "session_timezone must be a name like Europe/Berlin");
}

static int take_pair(struct client_query *q, struct options *o, struct slice name,
                     struct slice value, struct client_error *e)
{
    char key[128];

    if (is(name, "query")) {
        o->sql = value;
    } else if (is(name, "default_format")) {
        o->format = value;
    } else if (is(name, "database")) {
        o->database = value;
    } else if (is(name, "query_id")) {
        q->id = value;
    } else if (is(name, "compress")) {
        q->encoding.frames = is_on(value);
    } else if (is(name, "enable_http_compression")) {
        o->http_compression = is_on(value);
    } else if (is(name, "client_protocol_version")) {
        return take_number(name, value, &q->encoding.revision, e);
    } else if (is(name, "limit")) {
        return take_number(name, value, &o->limit, e);
    } else if (is(name, "max_result_rows")) {
        return take_number(name, value, &o->max_result_rows, e);
    } else if (is(name, "result_overflow_mode")) {
        o->may_overflow = is(value, "break"); /* ClickHouse too may then send more rows */
    } else if (is(name, "session_timezone")) {
        return take_zone(q, value, e);
    } else if (slice_starts(name, SLICE("param_"))) {
        if (name.len >= sizeof key || !sql_is_identifier(name)) {
            return client_fail(e, CODE_BAD_ARGUMENTS, "a parameter's name is not an identifier");
        }
        (void)snprintf(key, sizeof key, "%.*s", (int)name.len, name.ptr);
        net_put_query(&q->parameters, key, value);
    } else {
        return check_setting(name, value, e);
    }
    return 0;
}

static int read_options(struct client_query *q, struct http_request *req, struct options *o,
                        struct client_error *e)
{
    struct http_pairs pairs = {http_query(req)};
    struct slice name, value;
    int r;

    if (http_header(req, "x-clickhouse-format", &value, NULL)) {
        o->format = value;
    }
    if (http_header(req, "x-clickhouse-database", &value, NULL)) {
        o->database = value;
    }
    while ((r = http_next_pair(&pairs, http_arena(req), &name, &value)) == 1) {
        if (take_pair(q, o, name, value, e) != 0) {
            return ERR_INVALID_QUERY;
        }
    }
    if (r != 0) {
        return client_fail(e, CODE_BAD_ARGUMENTS, "the URL's parameters are malformed");
    }
    if (o->database.len != 0 && !is(o->database, "q") && !is(o->database, "default")) {
        return client_fail(e, CODE_UNKNOWN_DATABASE, "there is no database %.*s; use q",
                           SHOWN(o->database));
    }
    q->rows_max = o->may_overflow ? 0 : o->max_result_rows;
    if (o->limit != 0 && (q->rows_max == 0 || o->limit < q->rows_max)) {
        q->rows_max = o->limit;
    }
    if (!is(q->zone, "UTC")) {
        net_put_query(&q->parameters, "session_timezone", q->zone);
    }
    q->encoding.gzip = o->http_compression && http_header(req, "accept-encoding", &value, NULL) &&
                       memmem(value.ptr, value.len, "gzip", 4) != NULL;
    return 0;
}

/* Keeps the client's ID if a header can hold it. Nothing but the response uses it. */
static void choose_id(struct client_query *q, struct arena *arena)
{
    uint8_t random[16];
    bool fits = q->id.len != 0 && q->id.len <= ID_BYTES_MAX;

    for (size_t i = 0; fits && i < q->id.len; i++) {
        fits = q->id.ptr[i] > ' ' && q->id.ptr[i] < 0x7f;
    }
    if (fits) {
        return;
    }
    char *hex = arena_alloc(arena, 2 * sizeof random);
    q->id = SLICE("unknown");
    if (hex != NULL && os_random(random, sizeof random) == 0) {
        hex_encode(hex, random, sizeof random);
        q->id = slice_of(hex, 2 * sizeof random);
    }
}

/* Moves a FORMAT clause from the statement to q->format. */
static int take_format(struct client_query *q, struct slice format, struct client_error *e)
{
    struct sql_shape shape;

    sql_shape(buf_slice(&q->sql), &shape);
    if (shape.insert_rows) {
        return client_fail(e, CODE_READONLY, "this endpoint is read-only");
    }
    format = shape.format.len != 0 ? shape.format : format;
    q->format = find(format, formats);
    if (q->format == NULL) {
        return client_fail(e, CODE_UNKNOWN_FORMAT, "the format %.*s is not supported",
                           SHOWN(format));
    }
    if (shape.format.len != 0) {
        memset(q->sql.ptr + shape.format_at, ' ',
               (size_t)(format.ptr - q->sql.ptr) + format.len - shape.format_at);
    }
    if (strcmp(q->format, "Native") != 0) {
        q->encoding.revision = 0;
    }
    return 0;
}

int client_query_read(struct client_query *q, struct http_request *req, struct slice body,
                      struct client_error *e)
{
    struct options o = {.format = SLICE("TabSeparated")};
    struct slice type;

    q->zone = SLICE("UTC");
    if (read_options(q, req, &o, e) != 0) {
        return ERR_INVALID_QUERY;
    }
    if (http_header(req, "content-type", &type, NULL) && slice_starts(type, SLICE("multipart/"))) {
        return client_fail(e, CODE_NOT_IMPLEMENTED,
                           "forms and external data are not supported; some drivers send long "
                           "parameters as a form, so put long lists into the statement");
    }
    choose_id(q, http_arena(req));
    buf_put_slice(&q->sql, o.sql);
    buf_put_cstr(&q->sql, o.sql.len != 0 && body.len != 0 ? "\n" : "");
    buf_put_slice(&q->sql, body);
    if (q->sql.failed || q->parameters.failed) {
        return client_fail(e, CODE_MEMORY_LIMIT, "out of memory for the query");
    }
    if (sql_trim(buf_slice(&q->sql)).len == 0) {
        return client_fail(e, CODE_SYNTAX_ERROR, "the query is empty");
    }
    int r = take_format(q, o.format, e);
    if (r == 0) {
        rewrite_for_client(&q->sql, settings_table);
    }
    return r;
}

bool client_wants_frames(struct http_request *req)
{
    struct http_pairs pairs = {http_query(req)};
    bool wanted = false;

    for (struct slice name, value; http_next_pair(&pairs, http_arena(req), &name, &value) == 1;) {
        wanted = is(name, "compress") ? is_on(value) : wanted;
    }
    return wanted;
}

void client_query_free(struct client_query *q)
{
    buf_free(&q->sql);
    buf_free(&q->parameters);
}
