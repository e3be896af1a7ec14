/* A request becomes a call like query-events, so it has the same authorization, allowlist, queue
 * and limits. Nothing that the client sends reaches ClickHouse except the statement, its
 * parameters, its time zone and the name of a format. */
#include "api/clickhouse_http/listener.h"

#include <stdio.h>

#include "api/clickhouse_http/encode.h"
#include "api/clickhouse_http/request.h"
#include "api/query/api_query.h"
#include "base/base64.h"
#include "events/ingest/decode.h"
#include "events/schema/code.h"

#define BODY_BYTES_MAX       (512u << 10)
#define CREDENTIAL_BYTES_MAX 256u
#define TEXT_TYPE            "text/plain; charset=UTF-8"

struct exchange {
    struct http_request *req;
    struct client_query query;
    uint64_t rows; /* of the result */
};

static void refuse(struct http_request *req, unsigned status, unsigned code, const char *message)
{
    struct buf body = {0};
    char number[16];

    if (slice_starts(slice_cstr(message), SLICE("Code: "))) {
        code = code_of(slice_cstr(message));
        buf_printf(&body, "%s\n", message);
    } else {
        buf_printf(&body, "Code: %u. DB::Exception: %s. (%s)\n", code, message, code_name(code));
    }
    if (encode_result(&(struct encoding){.frames = client_wants_frames(req)}, &body,
                      &(struct err){0}) != 0) {
        buf_clear(&body);
    }
    (void)snprintf(number, sizeof number, "%u", code);
    http_add_header(req, "X-ClickHouse-Exception-Code", slice_cstr(number));
    http_answer(req, status != 0 ? status : code_status(code), TEXT_TYPE, buf_slice(&body));
    buf_free(&body);
}

/* ---- authorization ---- */

static bool read_basic(struct http_request *req, struct slice *user, struct slice *password)
{
    struct slice value, scheme = SLICE("basic ");
    char *plain = arena_alloc(http_arena(req), CREDENTIAL_BYTES_MAX);
    size_t size = 0;

    if (plain == NULL || !http_header(req, "authorization", &value, NULL) ||
        value.len < scheme.len || !slice_eq_fold(slice_of(value.ptr, scheme.len), scheme) ||
        !base64_decode(slice_from(value, scheme.len), BASE64_STANDARD | BASE64_LOOSE_END, plain,
                       CREDENTIAL_BYTES_MAX, &size)) {
        return false;
    }
    const char *colon = memchr(plain, ':', size);
    if (colon != NULL) {
        *user = slice_of(plain, (size_t)(colon - plain));
        *password = slice_from(slice_of(plain, size), user->len + 1);
    }
    return colon != NULL;
}

static int run_query(struct call *call, struct err *e);
static int take_result(struct call *call, struct err *e);

static const struct operation operation = {.id = "clickhouse-query",
                                           .method = HTTP_GET,
                                           .status = 200,
                                           .access = ACCESS_PROJECT,
                                           .scopes = SCOPE_QUERY_READ,
                                           .effect = EFFECT_READ,
                                           .prepare = run_query,
                                           .reply = take_result};

/* Responds and returns false unless the password is a key that may query the user's project. */
static bool authorize(struct manage *m, struct http_request *req, struct caller *caller,
                      struct slice *project)
{
    struct slice password = {0};
    struct err e = {0};
    bool given = http_header(req, "x-clickhouse-key", &password, NULL)
                     ? http_header(req, "x-clickhouse-user", project, NULL)
                     : read_basic(req, project, &password);

    if (!given) {
        http_add_header(req, "WWW-Authenticate", SLICE("Basic realm=\"tallyman\""));
        refuse(req, 0, CODE_REQUIRED_PASSWORD,
               "send the project ID as the user and a query:read key as the password, with Basic "
               "authentication or in X-ClickHouse-User and X-ClickHouse-Key");
    } else if (m->store == NULL) {
        refuse(req, 0, CODE_CANNOT_SCHEDULE_TASK, "keys cannot be checked; see tallyman status");
    } else if (!auth_service_key(m->store, password, caller)) {
        refuse(req, 0, CODE_AUTHENTICATION_FAILED,
               "Authentication failed: the password is not a valid service key");
    } else if (call_authorize(m, &operation, caller, *project, &e) != 0) {
        bool wrong_user = caller->project != PROJECT_NONE &&
                          !slice_eq(*project, slice_cstr(caller->project_name));

        refuse(req, 0, CODE_AUTHENTICATION_FAILED,
               wrong_user ? "Authentication failed: the user must be the ID of the key's project"
                          : e.text);
    } else {
        return true;
    }
    return false;
}

/* ---- the call ---- */

/* Runs on the query's thread. */
static int finish_result(void *ctx, uint64_t rows, struct buf *body, struct err *e)
{
    struct exchange *x = ctx;

    x->rows = rows;
    if (x->query.rows_max != 0 && rows > x->query.rows_max) {
        return err_set(e, ERR_QUERY_LIMIT,
                       "the result has more than the %llu rows that limit or max_result_rows "
                       "allows: add a LIMIT",
                       (unsigned long long)x->query.rows_max);
    }
    return encode_result(&x->query.encoding, body, e);
}

static int run_query(struct call *call, struct err *e)
{
    struct client_query *q = &((struct exchange *)call->request.ctx)->query;
    const struct query_request request = {.sql = buf_slice(&q->sql),
                                          .parameters = buf_slice(&q->parameters),
                                          .raw_format = q->format,
                                          .encode = finish_result,
                                          .encode_ctx = call->request.ctx};

    return manage_query_submit(call, &request, e);
}

static int take_result(struct call *call, struct err *e)
{
    const struct exchange *x = call->request.ctx;

    (void)e;
    buf_free(call->out);
    *call->out = call->scratch;
    call->scratch = (struct buf){0};
    call->result.media_type = code_media_type(slice_cstr(x->query.format));
    return 0;
}

/* For errors that did not come from ClickHouse. */
static unsigned code_for(int error)
{
    switch (error) {
    case ERR_QUERY_LIMIT:
        return CODE_TOO_MANY_ROWS_OR_BYTES;
    case ERR_INVALID_QUERY:
        return CODE_BAD_ARGUMENTS;
    case ERR_OVERLOADED:
    case ERR_ENGINE_UNAVAILABLE:
        return CODE_CANNOT_SCHEDULE_TASK;
    default:
        return CODE_UNKNOWN_EXCEPTION;
    }
}

/* The Java client reads no rows unless this counts some. What was read would include other
 * projects' rows, so it is reported as 0. */
static void add_summary(struct http_request *req, uint64_t rows)
{
    char text[128];

    (void)snprintf(text, sizeof text,
                   "{\"read_rows\":\"0\",\"read_bytes\":\"0\",\"written_rows\":\"0\","
                   "\"written_bytes\":\"0\",\"result_rows\":\"%llu\"}",
                   (unsigned long long)rows);
    http_add_header(req, "X-ClickHouse-Summary", slice_cstr(text));
}

/* The status is that of query-events: clients retry ClickHouse's own 500 for a mistaken query. */
static void respond(void *ctx, struct call_result *result)
{
    struct exchange *x = ctx;
    struct http_request *req = x->req;

    client_query_free(&x->query);
    http_add_header(req, "X-ClickHouse-Query-Id", x->query.id);
    if (result->code != 0) {
        refuse(req, result->status, code_for(result->code), result->message);
        return;
    }
    http_add_header(req, "X-ClickHouse-Format", slice_cstr(x->query.format));
    http_add_header(req, "X-ClickHouse-Timezone", x->query.zone);
    add_summary(req, x->rows);
    if (x->query.encoding.gzip) {
        http_add_header(req, "Content-Encoding", SLICE("gzip"));
    }
    operation_respond(req, result);
}

static int read_query(struct exchange *x, struct client_error *e)
{
    struct decode_request how = {
        .mode = DECODE_PLAIN, .body = http_body(x->req), .decoded_bytes_max = BODY_BYTES_MAX};
    struct decoded body = {.json = how.body};
    struct err why = {0};
    int r = 0;

    if (how.body.len != 0 && http_header(x->req, "content-encoding", &how.content_encoding, NULL) &&
        decode_body(&how, &body, &why) != 0) {
        r = client_fail(e, CODE_BAD_ARGUMENTS, "cannot decompress the request: %s", why.text);
    }
    r = r != 0 ? r : client_query_read(&x->query, x->req, body.json, e);
    decoded_free(&body);
    return r;
}

/* ---- routes ---- */

static void on_ping(void *ctx, struct http_request *req)
{
    (void)ctx;
    http_answer(req, 200, TEXT_TYPE, SLICE("Ok.\n"));
}

static void on_head(void *ctx, struct http_request *req)
{
    struct caller caller;
    struct slice project = {0};

    if (http_method(req) != HTTP_POST && http_query(req).len == 0) {
        on_ping(ctx, req);
    } else {
        (void)authorize(ctx, req, &caller, &project);
    }
}

/* Authorizes again, because the key may have been revoked while the body arrived. */
static void on_request(void *ctx, struct http_request *req)
{
    struct exchange *x = arena_calloc(http_arena(req), 1, sizeof *x);
    struct call_request request = {.carrier = req, .done = respond, .ctx = x};
    struct client_error e = {0};
    struct slice project = {0};

    if (!authorize(ctx, req, &request.caller, &project)) {
        return;
    }
    size_t size = project.len + sizeof "{\"id\":\"\"}";
    char *path = arena_alloc(http_arena(req), size);
    if (x == NULL || path == NULL) {
        refuse(req, 0, CODE_CANNOT_SCHEDULE_TASK, "out of memory for the request");
        return;
    }
    x->req = req;
    if (read_query(x, &e) != 0) {
        client_query_free(&x->query);
        refuse(req, 400, e.code, e.text);
        return;
    }
    /* The name is that of an existing project, so it needs no escaping. */
    (void)snprintf(path, size, "{\"id\":\"%.*s\"}", (int)project.len, project.ptr);
    request.path = slice_cstr(path);
    call_start(ctx, &operation, &request);
}

void clickhouse_http_routes(struct manage *m, struct http_route out[CLICKHOUSE_HTTP_ROUTES])
{
    out[0] = (struct http_route){.site = CLICKHOUSE_HTTP_SITE,
                                 .path = "/ping",
                                 .methods = HTTP_GET,
                                 .auth = HTTP_AUTH_OPEN,
                                 .shape = HTTP_SHAPE_TEXT,
                                 .on_request = on_ping};
    out[1] = (struct http_route){.site = CLICKHOUSE_HTTP_SITE,
                                 .path = "/",
                                 .methods = HTTP_GET | HTTP_POST,
                                 .auth = HTTP_AUTH_OPEN,
                                 .shape = HTTP_SHAPE_TEXT,
                                 .body_max_bytes = BODY_BYTES_MAX,
                                 .on_head = on_head,
                                 .on_request = on_request,
                                 .ctx = m};
}
