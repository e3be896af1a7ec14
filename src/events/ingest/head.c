/* head: what the head of a capture request says, before and beside its body.
 *
 * Keys in headers: Segment's `Authorization: Basic base64(KEY:)`, the Bearer token of PostHog v1
 * and of the native route. They are looked up as soon as the head is there, so that a body of
 * somebody without a key is neither asked for nor decoded (cases C41). A Segment header that is no
 * Basic (OAuth) or cannot be read leaves the word to the body's writeKey (spec/capture.md B2).
 *
 * Everything here is an answer to a client. No token gets into an error text. */
#include <strings.h>

#include "auth/oauth.h"
#include "base/base64.h"
#include "base/text.h"
#include "events/ingest/identity.h"
#include "events/ingest/internal.h"
#include "events/ingest/times.h"
#include "os/os.h"
#include "store/queue/imports.h"
#include "json/read.h"

/* Query times that mean a year up to 2020 are seconds, not milliseconds (spec/capture.md A2). */
#define QUERY_MS_MIN INT64_C(1609459200000)
#define QUERY_MS_MAX INT64_C(253402300799999)
#define BASIC_MAX    256 /* characters of base64 */

#define KEY_SEARCH_BYTES 65536 /* of an oversized body; the search runs on the event loop */

/* ---- keys ---- */

bool capture_is_key_text(struct slice text)
{
    return text_is_name(text, KEY_TEXT_MAX, "-_.");
}

const struct key *capture_key(const struct capture *c, struct slice text, const struct project **p)
{
    const struct key *k =
        text.len == 0 || c->control == NULL ? NULL : control_key(c->control, text, p);
    return k == NULL || k->kind == KEY_SERVICE ? NULL : k;
}

/* What stands behind the scheme; false without exactly one such header. */
static bool credentials(const struct http_request *req, const char *scheme, struct slice *out)
{
    unsigned count = 0;
    size_t n = strlen(scheme);
    if (!http_header(req, "authorization", out, &count) || count != 1 || out->len <= n ||
        strncasecmp(out->ptr, scheme, n) != 0 || out->ptr[n] != ' ') {
        return false;
    }
    *out = slice_from(*out, n);
    while (out->len > 0 && *out->ptr == ' ') {
        *out = slice_from(*out, 1);
    }
    return out->len > 0;
}

/* The user name of Basic credentials: all of the text when there is no colon. */
static bool basic_user(struct http_request *req, struct slice *user)
{
    struct slice in;
    size_t n = 0;
    if (!credentials(req, "basic", &in) || in.len > BASIC_MAX) {
        return false;
    }
    char *out = arena_alloc(http_arena(req), BASIC_MAX);
    if (out == NULL ||
        !base64_decode(in, BASE64_ANY_ALPHABET | BASE64_LOOSE_END, out, BASIC_MAX, &n)) {
        return false;
    }
    const char *colon = memchr(out, ':', n);
    *user = slice_of(out, colon == NULL ? n : (size_t)(colon - out));
    return user->len > 0;
}

struct slice capture_header_token(struct http_request *req)
{
    struct slice token;
    return credentials(req, "bearer", &token) || basic_user(req, &token) ? token : SLICE("");
}

/* ---- the native route ---- */

static int native_access(const struct capture *c, struct http_request *req,
                         const struct project **project, struct caller *caller, struct err *e)
{
    int r = auth_caller(c->store, req, caller, e);
    *project = control_project(c->control, http_path_part(req, 0));
    auth_select_grant(c->store, caller, *project, SCOPE_EVENTS_WRITE);
    r = r != 0 ? r : auth_check_project(caller, *project, SCOPE_EVENTS_WRITE, e);
    return r;
}

/* ---- PostHog v1 ---- */

static bool one_header(const struct http_request *req, const char *name, struct slice *v)
{
    unsigned count = 0;
    return http_header(req, name, v, &count) && count == 1 && v->len > 0;
}

static bool is_json_type(struct slice v)
{
    static const char type[] = "application/json";
    size_t n = sizeof type - 1;
    if (v.len < n || strncasecmp(v.ptr, type, n) != 0) {
        return false;
    }
    return v.len == n || v.ptr[n] == ';' || v.ptr[n] == ' ';
}

static bool is_attempt(struct slice v)
{
    for (size_t i = 0; i < v.len; i++) {
        if (v.ptr[i] < '0' || v.ptr[i] > '9') {
            return false;
        }
    }
    return v.len <= 9 && v.ptr[0] != '0';
}

struct v1_head {
    struct slice token, sdk, sdk_version;
    int64_t sent_at_us;
};

/* The headers that A8 asks for, but for User-Agent: nothing is refused for its sender's name
 * (cases C50). */
static int v1_head(const struct http_request *req, struct v1_head *out, struct err *e)
{
    struct slice v;
    struct uuid id;
    if (!credentials(req, "bearer", &out->token)) {
        return err_set(e, ERR_UNAUTHORIZED,
                       "Authorization: Bearer with the project's token is "
                       "needed");
    }
    if (!one_header(req, "content-type", &v) || !is_json_type(v)) {
        return err_set(e, ERR_UNSUPPORTED_MEDIA_TYPE, "Content-Type must be application/json");
    }
    const char *slash = one_header(req, "posthog-sdk-info", &v) ? memchr(v.ptr, '/', v.len) : NULL;
    if (slash == NULL || slash == v.ptr || slash == v.ptr + v.len - 1) {
        return err_set(e, ERR_INVALID_REQUEST, "PostHog-Sdk-Info must be NAME/VERSION");
    }
    out->sdk = slice_of(v.ptr, (size_t)(slash - v.ptr));
    out->sdk_version = slice_from(v, out->sdk.len + 1);
    if (!one_header(req, "posthog-attempt", &v) || !is_attempt(v)) {
        return err_set(e, ERR_INVALID_REQUEST, "PostHog-Attempt must be a positive number");
    }
    if (!one_header(req, "posthog-request-id", &v) || !identity_parse(v, &id)) {
        return err_set(e, ERR_INVALID_REQUEST, "PostHog-Request-Id must be a UUID");
    }
    if (!one_header(req, "posthog-request-timestamp", &v) ||
        !times_parse_strict(v, &out->sent_at_us)) {
        return err_set(e, ERR_INVALID_REQUEST,
                       "PostHog-Request-Timestamp must be an RFC 3339 timestamp");
    }
    return 0;
}

/* ---- on_head ---- */

static int check_public(const struct capture *c, struct slice token, struct err *e)
{
    return capture_key(c, token, NULL) != NULL ? 0 : capture_unknown_key(e);
}

static int check(const struct capture *c, struct http_request *req, enum capture_dialect dialect,
                 struct err *e)
{
    const struct project *project;
    struct caller caller;
    struct slice s;
    struct v1_head v1;
    int r = 0;
    switch (dialect) {
    case CAPTURE_POSTHOG_V1:
        r = v1_head(req, &v1, e);
        return r != 0 ? r : check_public(c, v1.token, e);
    case CAPTURE_SEGMENT:
        return basic_user(req, &s) ? check_public(c, s, e) : 0;
    case CAPTURE_NATIVE:
        r = native_access(c, req, &project, &caller, e);
        if (r == ERR_INSUFFICIENT_SCOPE) {
            oauth_add_scope_challenge(req, &caller, SCOPE_EVENTS_WRITE);
        }
        return r;
    case CAPTURE_POSTHOG:
    default:
        return 0;
    }
}

/* ---- the whole head of a request ---- */

static bool parse_ms(struct slice s, int64_t *ms)
{
    uint64_t v;
    if (!text_number(s, 18, &v)) {
        return false;
    }
    *ms = (int64_t)v;
    return *ms >= QUERY_MS_MIN && *ms <= QUERY_MS_MAX;
}

static void take_pair(struct capture_batch *b, struct slice name, struct slice value)
{
    int64_t ms;
    if (b->import) {
        b->source = slice_eq(name, SLICE("source")) ? value : b->source;
        b->record.token = slice_eq(name, SLICE("import")) ? value : b->record.token;
        b->record.name = slice_eq(name, SLICE("name")) ? value : b->record.name;
        b->dry_run |= slice_eq(name, SLICE("dry_run")) && !slice_eq(value, SLICE("false"));
    } else if (b->dialect == CAPTURE_SEGMENT) {
        /* A beacon cannot set headers. A key in the body replaces this one. */
        b->token = slice_eq(name, SLICE("writeKey")) ? value : b->token;
    } else if (slice_eq(name, SLICE("data"))) {
        b->how.query_data = value;
    } else if (slice_eq(name, SLICE("compression"))) {
        b->how.query_compression = value;
    } else if (slice_eq(name, SLICE("beacon"))) {
        b->beacon = slice_eq(value, SLICE("1"));
    } else if ((slice_eq(name, SLICE("_")) || slice_eq(name, SLICE("sent_at"))) &&
               parse_ms(value, &ms)) {
        b->head_sent_at_ms = ms;
    }
}

/* Pair by pair, so that a broken one that says nothing to us costs no event (cases C53: a broken
 * `data` is refused). */
static int read_query(struct capture_batch *b, struct err *e)
{
    struct http_pairs pairs = {.rest = http_query(b->req)};
    while (pairs.rest.len > 0) {
        struct slice name = {0};
        struct slice value;
        int r = http_next_pair(&pairs, http_arena(b->req), &name, &value);
        if (r == 1) {
            take_pair(b, name, value);
        } else if (r == ERR_NO_MEMORY) {
            return err_set(e, r, "out of memory for the query string");
        } else if (r != 0 && b->dialect == CAPTURE_POSTHOG && slice_eq(name, SLICE("data"))) {
            return err_set(e, ERR_INVALID_ENCODING,
                           "the query parameter data is not percent-encoded UTF-8");
        }
    }
    return 0;
}

static int read_encoding(struct capture_batch *b, struct err *e)
{
    struct slice v = {0};
    unsigned lines = 0;
    if (http_header(b->req, "content-type", &v, NULL)) {
        b->how.content_type = v;
    }
    if (!http_header(b->req, "content-encoding", &v, &lines)) {
        return 0;
    }
    b->how.content_encoding = v;
    if (lines > 1) {
        /* Encodings one around the other are not supported, whatever the others are. */
        struct buf all = {0};
        buf_put_slice(&all, v);
        buf_put_cstr(&all, ", and others");
        const char *copy = all.failed ? NULL : arena_copy(http_arena(b->req), buf_slice(&all));
        b->how.content_encoding = slice_of(copy, copy == NULL ? 0 : all.len);
        buf_free(&all);
        return copy != NULL ? 0
                            : err_set(e, ERR_NO_MEMORY, "out of memory for the request headers");
    }
    return 0;
}

/* For the use of a worker and of later turns, in which the key may be gone. */
int capture_keep_project(struct capture_batch *b, const struct project *project,
                         struct slice source, struct err *e)
{
    struct arena *a = http_arena(b->req);
    struct project *p = arena_alloc(a, sizeof *p);
    char *name = arena_copy(a, source);
    if (p == NULL || name == NULL) {
        return err_set(e, ERR_NO_MEMORY, "out of memory for this request");
    }
    *p = *project;
    b->project = p;
    b->source = slice_of(name, source.len);
    return 0;
}

static int read_key(struct capture_batch *b, struct err *e)
{
    const struct project *project = NULL;
    struct caller caller;
    struct slice source;
    struct v1_head v1 = {0};
    int r = 0;
    switch (b->dialect) {
    case CAPTURE_POSTHOG_V1:
        r = v1_head(b->req, &v1, e);
        b->head_token = v1.token;
        b->sdk = v1.sdk;
        b->sdk_version = v1.sdk_version;
        b->head_sent_at_ms = v1.sent_at_us / 1000;
        return r;
    case CAPTURE_SEGMENT:
        if (!basic_user(b->req, &b->head_token)) {
            b->head_token = (struct slice){0};
        }
        return 0;
    case CAPTURE_NATIVE:
        r = native_access(b->c, b->req, &project, &caller, e);
        source =
            caller.kind == CALLER_SOCKET && !b->import ? SLICE("native") : slice_cstr(caller.name);
        b->may_delete = b->import && auth_allows(b->c->store, &caller, project, SCOPE_EVENTS_EDIT);
        return r != 0 ? r : capture_keep_project(b, project, source, e);
    case CAPTURE_POSTHOG:
    default:
        return 0;
    }
}

/* The source is part of an event's identity, so it must not change with the caller's key. */
static int read_import_source(struct capture_batch *b, struct err *e)
{
    b->record.actor = b->source;
    b->source = SLICE("import");
    int r = read_query(b, e);
    if (r == 0 && !control_is_key_name(b->source)) {
        return err_set(e, ERR_INVALID_REQUEST,
                       "source must be 1 to 64 characters of A-Z a-z 0-9 _ . -");
    }
    if (r == 0 && (b->record.token.len > IMPORT_TOKEN_BYTES_MAX ||
                   b->record.name.len > IMPORT_NAME_BYTES_MAX)) {
        return err_set(e, ERR_INVALID_REQUEST, "import may have %zu bytes, and name %zu",
                       IMPORT_TOKEN_BYTES_MAX, IMPORT_NAME_BYTES_MAX);
    }
    return r;
}

int capture_read_head(struct capture_batch *b, struct err *e)
{
    int r = read_key(b, e);
    if (r == 0) {
        r = read_encoding(b, e);
    }
    struct slice retries;
    b->retried = b->dialect == CAPTURE_SEGMENT && one_header(b->req, "x-retry-count", &retries) &&
                 is_attempt(retries);
    if (r == 0 && (b->dialect == CAPTURE_POSTHOG || b->dialect == CAPTURE_SEGMENT)) {
        r = read_query(b, e);
    }
    return r == 0 && b->import ? read_import_source(b, e) : r;
}

/* A 403 is listed in the credential's own project, so that nobody can fill another project's list.
 * An access token has no project of its own, unless it has a grant for the one requested. */
static const struct project *project_of_forbidden(const struct capture *c, struct http_request *req)
{
    const struct project *requested;
    struct caller caller;
    struct err e = {0};
    (void)native_access(c, req, &requested, &caller, &e);
    const struct project *own = control_project_by_id(c->control, caller.project);
    return caller.token.expires_ms == 0 || own == requested ? own : NULL;
}

static void record_without_body(struct capture *c, struct http_request *req,
                                const struct capture_kind *kind, const struct err *why)
{
    enum capture_dialect dialect = kind->dialect;
    struct capture_batch b = {.c = c,
                              .req = req,
                              .dialect = dialect,
                              .import = kind->parse == import_parse,
                              .received_ms = (int64_t)os_clock_real_ms()};
    b.code = capture_read_head(&b, &b.e); /* finds the key even if another header is wrong */
    if (dialect == CAPTURE_NATIVE && err_status(why->code) == 403) {
        b.project = project_of_forbidden(c, req);
    }
    struct slice start = http_body(req);
    b.how.body = slice_of(start.ptr, start.len < KEY_SEARCH_BYTES ? start.len : KEY_SEARCH_BYTES);
    capture_salvage_key(&b);
    b.how.body = SLICE("");
    capture_record_refusal(&b, why->code, why->text);
}

static uint64_t body_limit(const struct capture *c, const struct capture_kind *kind)
{
    return kind->single ? c->options.single_bytes_max : c->options.request_bytes_max;
}

void capture_record_overflow(struct capture *c, struct http_request *req,
                             const struct capture_kind *kind)
{
    struct err e = {0};
    if (c->store != NULL) {
        (void)err_set(&e, ERR_BODY_TOO_LARGE, "the chunked body has more than %llu bytes",
                      (unsigned long long)body_limit(c, kind));
        record_without_body(c, req, kind, &e);
    }
}

void capture_check_head(struct capture *c, struct http_request *req,
                        const struct capture_kind *kind)
{
    uint64_t limit = body_limit(c, kind);
    uint64_t length;
    struct slice v;
    struct err e = {0};
    int r = c->store == NULL
                ? err_set(&e, ERR_NO_SPACE, "the queue is out of disk space; nothing was stored")
                : check(c, req, kind->dialect, &e);
    if (r != 0) {
        if (c->store != NULL) {
            record_without_body(c, req, kind, &e);
        }
        capture_refuse(req, kind->dialect, r, e.text, (struct slice){0});
    } else if (one_header(req, "content-length", &v) && json_u64(v, &length) && length > limit) {
        /* The HTTP server responds with 413 next. */
        (void)err_set(&e, ERR_BODY_TOO_LARGE, "the body has %llu bytes, more than %llu",
                      (unsigned long long)length, (unsigned long long)limit);
        record_without_body(c, req, kind, &e);
    }
}
