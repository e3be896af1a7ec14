/* Serves the operation table over HTTP.
 *
 * A request is authorized after its headers, so that no unauthorized body is read, and again after
 * its body, because the key may have been revoked in between. */
#include <stdlib.h>

#include "api/api.h"
#include "auth/oauth.h"
#include "base/ensure.h"

struct stream {
    struct buf body;
    size_t sent;
};

static int64_t stream_read(void *ctx, char *to, size_t capacity)
{
    struct stream *stream = ctx;
    size_t left = stream->body.len - stream->sent;
    size_t size = left < capacity ? left : capacity;

    memcpy(to, stream->body.ptr + stream->sent, size);
    stream->sent += size;
    return (int64_t)size;
}

static void stream_close(void *ctx)
{
    buf_free(&((struct stream *)ctx)->body);
    free(ctx);
}

void operation_respond(void *ctx, struct call_result *result)
{
    static const struct http_source source = {.read = stream_read, .close = stream_close};
    const char *type = result->media_type != NULL ? result->media_type : "application/json";
    struct http_request *req = ctx;

    http_add_header(req, "Cache-Control", SLICE("no-store"));
    http_add_header(req, "X-Content-Type-Options", SLICE("nosniff"));
    if (result->header_value != NULL) {
        http_add_header(req, result->header, slice_cstr(result->header_value));
    }
    oauth_add_error_headers(req, result->code);
    if (result->code != 0) {
        http_answer_error(req, result->code, result->message, buf_slice(&result->body));
        return;
    }
    /* Query results can be large, so they are streamed rather than copied. */
    struct stream *stream =
        result->media_type != NULL && result->body.len != 0 ? malloc(sizeof *stream) : NULL;
    if (stream == NULL) {
        http_answer(req, result->status, result->status == 204 ? NULL : type,
                    buf_slice(&result->body));
        return;
    }
    *stream = (struct stream){.body = result->body};
    result->body = (struct buf){0};
    http_answer_stream(req, result->status, type, &source, stream);
}

static int authorize(const struct operation_route *route, struct http_request *req,
                     struct caller *caller, struct err *e)
{
    struct slice project = route->op->access == ACCESS_PROJECT ? http_path_part(req, 0) : SLICE("");
    struct err unidentified;
    bool identified = auth_caller(route->m->store, req, caller, &unidentified) == 0;
    int r = call_authorize(route->m, route->op, caller, project, e);

    if (r == ERR_INSUFFICIENT_SCOPE) {
        oauth_add_scope_challenge(req, caller, route->op->scopes);
    }
    if (r == ERR_FORBIDDEN && !identified) {
        *e = unidentified;
        return e->code;
    }
    return r;
}

static int check_head(const struct operation *op, struct http_request *req, struct err *e)
{
    struct slice value = {0};

    /* A write must not ignore a parameter such as dry_run. Declared ones are validated later. */
    if ((op->effect != EFFECT_READ || operation_has_body(op)) && http_query(req).len != 0 &&
        !operation_takes(op, IN_QUERY)) {
        return err_set(e, ERR_INVALID_REQUEST, "this route takes no query parameters");
    }
    if (!operation_has_body(op) || (op->flags & OPERATION_IGNORES_BODY) != 0) {
        return 0;
    }
    if (http_header(req, "content-encoding", &value, NULL)) {
        return err_set(e, ERR_UNSUPPORTED_MEDIA_TYPE, "Content-Encoding is not accepted here");
    }
    if (!http_content_is_json(req, false)) {
        return err_set(e, ERR_UNSUPPORTED_MEDIA_TYPE, "Content-Type must be application/json");
    }
    return 0;
}

static void on_head(void *ctx, struct http_request *req)
{
    const struct operation_route *route = ctx;
    struct caller caller;
    struct err e = {0};

    if (authorize(route, req, &caller, &e) != 0 || check_head(route->op, req, &e) != 0) {
        operation_respond(req, &(struct call_result){.code = e.code, .message = e.text});
    }
}

/* Turns the path segments and the query string into JSON objects. */
static int read_target(const struct operation *op, struct call_request *request, struct err *e)
{
    struct http_request *req = request->carrier;
    struct http_pairs pairs = {operation_takes(op, IN_QUERY) ? http_query(req) : SLICE("")};
    struct slice name, value;
    struct buf json = {0};

    jw_object(&json, NULL);
    for (unsigned i = 0, part = 0; operation_input(op, i) != NULL; i++) {
        if (operation_input(op, i)->in == IN_PATH) {
            jw_text(&json, operation_input(op, i)->name, http_path_part(req, part++));
        }
    }
    size_t path_size = json.len + 1;
    buf_put_cstr(&json, "}{");
    int r = http_next_pair(&pairs, http_arena(req), &name, &value);
    for (const char *comma = ""; r == 1; comma = ",") {
        buf_put_cstr(&json, comma);
        json_put_string(&json, name);
        buf_put_char(&json, ':');
        json_put_string(&json, value);
        r = http_next_pair(&pairs, http_arena(req), &name, &value);
    }
    jw_end_object(&json);
    struct slice both = {json.failed ? NULL : arena_copy(http_arena(req), buf_slice(&json)),
                         json.len};
    buf_free(&json);
    if (both.ptr == NULL || r == ERR_NO_MEMORY) {
        return err_set(e, ERR_OVERLOADED, "out of memory for the request");
    }
    request->path = slice_of(both.ptr, path_size);
    request->query = slice_from(both, path_size);
    return r == 0 ? 0 : err_set(e, r, "the query string is malformed");
}

static void on_request(void *ctx, struct http_request *req)
{
    const struct operation_route *route = ctx;
    struct call_request request = {.carrier = req, .done = operation_respond, .ctx = req};
    struct err e = {0};

    if (authorize(route, req, &request.caller, &e) != 0 ||
        read_target(route->op, &request, &e) != 0) {
        operation_respond(req, &(struct call_result){.code = e.code, .message = e.text});
        return;
    }
    request.body = (route->op->flags & OPERATION_IGNORES_BODY) != 0 ? SLICE("") : http_body(req);
    call_start(route->m, route->op, &request);
}

/* An incomplete declaration stops the server at startup. */
static void check_declaration(const struct operation *op)
{
    ensure(op->summary != NULL && op->status != 0 && op->effect != 0 && op->access != 0);
    ensure((op->scopes == 0) == (op->access == ACCESS_PUBLIC));
    ensure(op->access != ACCESS_PROJECT || slice_starts(slice_cstr(op->path), SLICE(PROJECT_PATH)));
    ensure(op->access != ACCESS_INSTANCE || (op->scopes & SCOPES_INSTANCE) == op->scopes);
    ensure(op->effect != EFFECT_READ || op->write == NULL);
}

/* Replaces each {name} with a star. Path fields must be declared in the path's order. */
static void make_pattern(struct operation_route *route)
{
    struct buf pattern = {
        .ptr = route->path, .cap = sizeof route->path, .limit = sizeof route->path};
    const char *rest = route->op->path;

    for (size_t i = 0; operation_input(route->op, i) != NULL; i++) {
        const struct field *f = operation_input(route->op, i);
        const char *brace = strchr(rest, '{');

        ensure(i < INPUT_FIELDS_MAX);
        if (f->in == IN_PATH) {
            ensure(brace != NULL &&
                   slice_eq(slice_of(brace + 1, strcspn(brace + 1, "}")), slice_cstr(f->name)));
            buf_put(&pattern, rest, (size_t)(brace - rest));
            buf_put_char(&pattern, '*');
            rest = brace + strlen(f->name) + 2;
        }
    }
    buf_put(&pattern, rest, strlen(rest) + 1);
    ensure(!pattern.failed && strchr(rest, '{') == NULL);
}

struct http_route operation_http_route(struct operation_route *route)
{
    const struct operation *op = route->op;
    size_t body_max = operation_body_limit(op);

    check_declaration(op);
    make_pattern(route);
    return (struct http_route){.path = route->path,
                               .methods = op->method,
                               .auth = (op->flags & OPERATION_HIDDEN) != 0 ? HTTP_AUTH_LOCAL
                                                                           : HTTP_AUTH_OPEN,
                               .shape = HTTP_SHAPE_API,
                               .body_max_bytes = operation_has_body(op) ? body_max : 0,
                               .on_head = on_head,
                               .on_request = on_request,
                               .ctx = route,
                               .cors = (op->flags & OPERATION_CORS) != 0};
}
