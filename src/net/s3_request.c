/* Sends one signed S3 request, directly or through a transport, and classifies the response. */
#include <stdlib.h>

#include "base/backoff.h"
#include "base/ensure.h"
#include "net/outbound.h"
#include "net/retry_after.h"
#include "net/s3_internal.h"
#include "os/os.h"

#define CONNECT_MS       10000L
#define STALL_MS_DEFAULT 60000
#define POLL_MS          100
#define PAUSE_MIN_MS     250
#define PAUSE_MAX_MS     15000
#define THROTTLED_MIN_MS 1000
#define THROTTLED_MAX_MS UINT64_C(86400000)
#define BUFFER_BYTES     (256L << 10)
#define WORD             "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_."

struct s3 {
    struct s3_options options;
    CURLM *multi;
    CURL *easy;
    const struct s3_attributes *attributes;
    uint64_t throttled_ms;
    bool lacks_conditions, keeps_versions;
};

struct s3_connections {
    CURLM *multi;
};

struct exchange {
    struct s3 *s3;
    const struct s3_request *request;
    struct curl_slist *headers;
    struct buf document;
    uint64_t sent, active_ns, retry_after_ms;
    long status; /* once the exchange has ended */
    bool stopped, unreadable, received;
};

/* libcurl keeps connections with the multi handle. Returns NULL without memory. */
static CURLM *multi_of(struct s3_connections **kept)
{
    if (kept == NULL) {
        return curl_multi_init();
    }
    *kept = *kept != NULL ? *kept : calloc(1, sizeof **kept);
    if (*kept != NULL && (*kept)->multi == NULL) {
        (*kept)->multi = curl_multi_init();
    }
    return *kept != NULL ? (*kept)->multi : NULL;
}

void s3_connections_free(struct s3_connections *connections)
{
    if (connections != NULL) {
        (void)curl_multi_cleanup(connections->multi);
        free(connections);
    }
}

int s3_open(struct s3 **out, const struct s3_options *options, struct err *e)
{
    int r = s3_location_check(options->location, e);

    *out = NULL;
    if (r != 0) {
        return r;
    }
    if (strpbrk(options->access_key, "\r\n") != NULL ||
        (options->session_token != NULL && strpbrk(options->session_token, "\r\n") != NULL)) {
        return err_set(e, ERR_FORBIDDEN, "the access key or session token contains a line break");
    }
    struct s3 *s3 = malloc(sizeof *s3);
    if (s3 != NULL) {
        *s3 = (struct s3){.options = *options, .easy = outbound_new_handle()};
        s3->multi = s3->easy != NULL ? multi_of(options->connections) : NULL;
    }
    if (s3 == NULL || s3->multi == NULL) {
        s3_close(s3);
        return err_set(e, ERR_NO_MEMORY, "out of memory for an S3 client");
    }
    *out = s3;
    return 0;
}

void s3_close(struct s3 *s3)
{
    if (s3 != NULL) {
        curl_easy_cleanup(s3->easy);
        if (s3->options.connections == NULL) {
            (void)curl_multi_cleanup(s3->multi);
        }
        free(s3);
    }
}

const struct s3_options *s3_options_of(const struct s3 *s3)
{
    return &s3->options;
}

void s3_set_attributes(struct s3 *s3, const struct s3_attributes *attributes)
{
    s3->attributes = attributes;
}

uint64_t s3_throttled_ms(const struct s3 *s3)
{
    return s3->throttled_ms;
}

bool s3_keeps_versions(const struct s3 *s3)
{
    return s3->keeps_versions;
}

static size_t on_read(char *out, size_t size, size_t count, void *ctx)
{
    struct exchange *x = ctx;
    const struct s3_body *body = x->request->body;
    uint64_t left = body->size - x->sent;
    size_t length = left < size * count ? (size_t)left : size * count;

    if (body->memory != NULL) {
        memcpy(out, body->memory + x->sent, length);
    } else if (os_pread_full(body->fd, out, length, body->offset + x->sent) != (int64_t)length) {
        x->unreadable = true;
        return CURL_READFUNC_ABORT;
    }
    x->sent += length;
    x->active_ns = os_clock_mono_ns();
    return length;
}

/* libcurl starts again when a kept connection turns out to be closed. */
static int on_seek(void *ctx, curl_off_t offset, int origin)
{
    ((struct exchange *)ctx)->sent = 0;
    return offset == 0 && origin == SEEK_SET ? CURL_SEEKFUNC_OK : CURL_SEEKFUNC_FAIL;
}

static size_t on_write(char *bytes, size_t size, size_t count, void *ctx)
{
    struct exchange *x = ctx;
    struct slice piece = slice_of(bytes, size * count);

    if (x->request->receive != NULL && outbound_status(x->s3->easy) == 200) {
        x->received = true;
        x->stopped = !x->request->receive(x->request->ctx, piece);
    } else {
        buf_put_slice(&x->document, piece);
    }
    x->active_ns = os_clock_mono_ns();
    return x->stopped || x->document.failed ? 0 : piece.len;
}

static bool set_options(struct exchange *x)
{
    const struct s3_body *body = x->request->body;
    CURL *h = x->s3->easy;
    struct buf lines = {0};

    s3_sign(&lines, &x->s3->options, x->request, os_clock_real_ms());
    if (body != NULL && body->size < BUFFER_BYTES) {
        buf_put(&lines, "Expect:", sizeof "Expect:"); /* saves a round trip */
    }
    bool ok = !lines.failed;
    size_t at = ok ? strlen(lines.ptr) + 1 : 0;
    for (; ok && at < lines.len; at += strlen(lines.ptr + at) + 1) {
        ok = outbound_add_header(&x->headers, lines.ptr + at);
    }
    const struct outbound_request common = {.url = lines.ptr,
                                            .user_agent = "tallyman",
                                            .headers = x->headers,
                                            .connect_ms = CONNECT_MS,
                                            .on_body = on_write,
                                            .ctx = x};
    ok = ok && outbound_configure(h, &common) && OUTBOUND_SET(h, PATH_AS_IS, 1L) &&
         OUTBOUND_SET(h, NOBODY, (long)(strcmp(x->request->method, "HEAD") == 0)) &&
         OUTBOUND_SET(h, CUSTOMREQUEST, x->request->method);
    buf_free(&lines);
    if (ok && body != NULL) {
        ok = OUTBOUND_SET(h, UPLOAD, 1L) &&
             OUTBOUND_SET(h, INFILESIZE_LARGE, (curl_off_t)body->size) &&
             OUTBOUND_SET(h, UPLOAD_BUFFERSIZE, BUFFER_BYTES) &&
             OUTBOUND_SET(h, READFUNCTION, on_read) && OUTBOUND_SET(h, READDATA, x) &&
             OUTBOUND_SET(h, SEEKFUNCTION, on_seek) && OUTBOUND_SET(h, SEEKDATA, x);
    }
    return ok;
}

static CURLcode perform(struct exchange *x)
{
    const struct s3_options *options = &x->s3->options;
    uint64_t stall_ms = options->stall_ms != 0 ? options->stall_ms : STALL_MS_DEFAULT;
    int count;

    for (x->active_ns = os_clock_mono_ns();;) {
        if (options->stopping != NULL && options->stopping(options->ctx)) {
            x->stopped = true;
            return CURLE_ABORTED_BY_CALLBACK;
        }
        if (curl_multi_perform(x->s3->multi, &count) != CURLM_OK) {
            return CURLE_OUT_OF_MEMORY;
        }
        const CURLMsg *done = curl_multi_info_read(x->s3->multi, &count);
        if (done != NULL) {
            return done->data.result;
        }
        if ((os_clock_mono_ns() - x->active_ns) / 1000000 > stall_ms) {
            return CURLE_OPERATION_TIMEDOUT;
        }
        (void)curl_multi_poll(x->s3->multi, NULL, 0, POLL_MS, NULL);
    }
}

/* Matched in order; "" and 0 match any code and status. */
static const struct refusal {
    const char *code;
    int status, error;
    const char *advice;
} refusals[] = {{"NoSuchBucket", 0, ERR_USAGE, "; the bucket does not exist"},
                {"InvalidBucketName", 0, ERR_USAGE, "; check the bucket and the endpoint's path"},
                {"AuthorizationHeaderMalformed", 0, ERR_USAGE, "; check the region"},
                {"InvalidAccessKeyId", 0, ERR_FORBIDDEN, "; check the access key"},
                {"SignatureDoesNotMatch", 0, ERR_FORBIDDEN, "; check the secret key"},
                {"ExpiredToken", 0, ERR_FORBIDDEN, "; the session token has expired"},
                {"InvalidToken", 0, ERR_FORBIDDEN, "; check the session token"},
                {"InvalidTokenId", 0, ERR_FORBIDDEN, "; check the session token"},
                {"InvalidObjectState", 0, ERR_FORBIDDEN,
                 "; the object is archived: restore it, and remove the lifecycle rule"},
                {"RequestTimeTooSkewed", 0, ERR_IO, "; check this host's clock"},
                {"RequestTimeout", 0, ERR_IO, ""},
                {"IncompleteBody", 0, ERR_IO, ""},
                {"BadDigest", 0, ERR_IO, "; the data changed in transit"},
                {"XAmzContentSHA256Mismatch", 0, ERR_IO, "; the data changed in transit"},
                {"", 301, ERR_USAGE, "; check the endpoint and the region"},
                {"", 400, ERR_USAGE, ""},
                {"", 401, ERR_FORBIDDEN, "; check the keys"},
                {"", 403, ERR_FORBIDDEN, "; check the key's permissions"},
                {"", 404, ERR_NOT_FOUND, ""},
                {"", 405, ERR_USAGE, "; check the endpoint"},
                {"", 412, ERR_CONFLICT, "; the object exists already"},
                {"", 501, ERR_USAGE, "; the server does not implement this request"},
                {"", 0, ERR_IO, ""}};

static int no_conditions(struct err *e)
{
    return err_set(e, ERR_UNSUPPORTED, "the server does not implement If-None-Match");
}

static int refused(const struct exchange *x, struct err *e)
{
    const struct s3_location *at = x->s3->options.location;
    const struct refusal *match = refusals;
    long status = x->status;
    char code[64];

    (void)s3_xml_text(buf_slice(&x->document), "Code", code, sizeof code);
    code[strspn(code, WORD)] = '\0';
    while ((match->code[0] != '\0' && strcmp(match->code, code) != 0) ||
           (match->status != 0 && match->status != status)) {
        match++;
    }
    if (status == 429 || status == 503 || strcmp(code, "SlowDown") == 0) {
        uint64_t ms = x->retry_after_ms > THROTTLED_MIN_MS ? x->retry_after_ms : THROTTLED_MIN_MS;
        x->s3->throttled_ms = ms < THROTTLED_MAX_MS ? ms : THROTTLED_MAX_MS;
    }
    if (x->request->only_if_absent && (status == 501 || strcmp(code, "NotImplemented") == 0)) {
        x->s3->lacks_conditions = x->request->begins_object; /* some lack it only for multipart */
        return no_conditions(e);
    }
    /* S3 names every error, except in response to HEAD. */
    bool foreign = status == 404 && code[0] == '\0' && strcmp(x->request->method, "HEAD") != 0;
    return err_set(e, match->error, "%s, bucket %s: %s returned HTTP %ld%s%s%s", at->endpoint,
                   at->bucket, x->request->method, status, code[0] != '\0' ? " " : "", code,
                   foreign ? "; check that the endpoint is an S3 server" : match->advice);
}

static int no_response(const struct exchange *x, int code, const char *cause, struct err *e)
{
    bool handshake = strcmp(cause, curl_easy_strerror(CURLE_SSL_CONNECT_ERROR)) == 0;

    return err_set(e, code, "%s: %s%s", x->s3->options.location->endpoint, cause,
                   handshake ? "; check that this port serves HTTPS" : "");
}

static int classify(const struct exchange *x, CURLcode result, struct err *e)
{
    const char *endpoint = x->s3->options.location->endpoint;
    struct slice rest = buf_slice(&x->document), error;

    if (x->stopped) {
        return err_set(e, ERR_REFUSED, "%s: the request was cancelled", endpoint);
    }
    if (x->unreadable) {
        return err_set(e, ERR_IO, "cannot read the local file");
    }
    /* Completing an upload can fail after status 200 has been sent. */
    if (x->status >= 300 || s3_xml_next(&rest, "Error", &error)) {
        return refused(x, e);
    }
    if (result != CURLE_OK) {
        return no_response(x, result == CURLE_COULDNT_CONNECT ? ERR_CONNECT : ERR_IO,
                           curl_easy_strerror(result), e);
    }
    return 0;
}

static void describe_object(CURL *easy, struct s3_object *out)
{
    struct curl_header *header;
    curl_off_t length = -1;

    (void)curl_easy_getinfo(easy, CURLINFO_CONTENT_LENGTH_DOWNLOAD_T, &length);
    *out = (struct s3_object){.size = (uint64_t)length};
    if (curl_easy_header(easy, "ETag", 0, CURLH_HEADER, -1, &header) == CURLHE_OK) {
        const char *text = header->value + strspn(header->value, "\"");
        size_t size = strspn(text, WORD "+/=");
        memcpy(out->etag.text, text, size < sizeof out->etag.text ? size : 0);
    }
}

static int send_directly(struct exchange *x, struct err *e)
{
    struct s3 *s3 = x->s3;
    struct curl_header *header;
    CURLcode result = CURLE_OUT_OF_MEMORY;

    if (set_options(x) && curl_multi_add_handle(s3->multi, s3->easy) == CURLM_OK) {
        result = perform(x);
        (void)curl_multi_remove_handle(s3->multi, s3->easy);
    }
    x->status = outbound_status(x->s3->easy);
    if (curl_easy_header(s3->easy, "Retry-After", 0, CURLH_HEADER, -1, &header) == CURLHE_OK) {
        (void)retry_after_parse_ms(slice_cstr(header->value), os_clock_real_ms(),
                                   &x->retry_after_ms);
    }
    if (strcmp(x->request->method, "DELETE") == 0 &&
        curl_easy_header(s3->easy, "x-amz-delete-marker", 0, CURLH_HEADER, -1, &header) ==
            CURLHE_OK) {
        s3->keeps_versions |= strcmp(header->value, "true") == 0;
    }
    if (x->request->object != NULL) {
        describe_object(s3->easy, x->request->object);
    }
    curl_easy_reset(s3->easy);
    outbound_free_headers(x->headers);
    return classify(x, result, e);
}

static int call_transport(const struct exchange *x, struct net_answer *response, struct err *e)
{
    const struct s3_request *request = x->request;
    struct s3_message message = {.method = request->method, .download = request->receive != NULL};
    struct buf lines = {0};

    ensure(request->object == NULL && (request->body == NULL || request->body->memory != NULL));
    s3_sign(&lines, &x->s3->options, request, os_clock_real_ms());
    if (request->attributes == NULL || request->attributes->content_type[0] == '\0') {
        buf_put_cstr(&lines, "Content-Type:\n"); /* removes libcurl's default */
    }
    if (lines.failed) {
        buf_free(&lines);
        return err_set(e, ERR_NO_MEMORY, "out of memory for an S3 request");
    }
    message.url = lines.ptr;
    message.headers = slice_from(buf_slice(&lines), strlen(lines.ptr) + 1);
    for (size_t i = lines.len - message.headers.len; i < lines.len; i++) {
        if (lines.ptr[i] == '\0') {
            lines.ptr[i] = '\n';
        }
    }
    if (request->body != NULL) {
        message.body = slice_of(request->body->memory, request->body->size);
    }
    int r = x->s3->options.transport(x->s3->options.ctx, &message, response, e);
    buf_free(&lines);
    return r;
}

static int send_by_transport(struct exchange *x, struct err *e)
{
    struct net_answer response = {0};
    struct slice value;
    struct err why = {0};
    int r = call_transport(x, &response, &why);

    if (r != 0) {
        r = no_response(x, r, why.text, e);
    } else {
        x->status = response.status;
        if (net_header(&response, "retry-after", &value)) {
            (void)retry_after_parse_ms(value, os_clock_real_ms(), &x->retry_after_ms);
        }
        if (x->request->receive != NULL && x->status == 200) {
            x->received = true;
            x->stopped = !x->request->receive(x->request->ctx, buf_slice(&response.body));
        } else {
            buf_put_slice(&x->document, buf_slice(&response.body));
        }
        r = classify(x, response.complete ? CURLE_OK : CURLE_PARTIAL_FILE, e);
    }
    net_answer_free(&response);
    return r;
}

static int send_once(struct s3 *s3, const struct s3_request *request, bool *repeatable,
                     struct err *e)
{
    struct exchange x = {.s3 = s3, .request = request, .document.limit = S3_DOCUMENT_MAX};

    s3->throttled_ms = 0;
    int r = s3->options.transport != NULL ? send_by_transport(&x, e) : send_directly(&x, e);
    *repeatable = (r == ERR_IO || r == ERR_CONNECT) && !x.received && !x.unreadable;
    if (r == 0 && request->document != NULL) {
        *request->document = x.document;
    } else {
        buf_free(&x.document);
    }
    return r;
}

/* False if the next attempt would begin after the deadline. The jitter spreads parallel parts. */
static bool pause_before_retry(const struct s3 *s3, uint64_t failures, uint64_t deadline_ms)
{
    const struct s3_options *options = &s3->options;
    uint64_t now_ns = os_clock_mono_ns(), ms = backoff_ms(failures, PAUSE_MIN_MS, PAUSE_MAX_MS);

    ms = ms > s3->throttled_ms ? ms : s3->throttled_ms;
    uint64_t until_ms = now_ns / 1000000 + ms + now_ns / 1000 % (ms / 4);
    if (until_ms > deadline_ms) {
        return false;
    }
    while (os_clock_mono_ns() / 1000000 < until_ms &&
           (options->stopping == NULL || !options->stopping(options->ctx))) {
        (void)curl_multi_poll(s3->multi, NULL, 0, POLL_MS, NULL);
    }
    return true;
}

int s3_send(struct s3 *s3, const struct s3_request *request, struct err *e)
{
    struct s3_request full = *request;
    uint64_t deadline_ms = 0;

    if (request->only_if_absent && s3->lacks_conditions && !s3->options.require_condition) {
        return no_conditions(e);
    }
    full.attributes = request->begins_object ? s3->attributes : NULL;
    for (uint64_t failures = 1;; failures++) {
        struct err why = {0};
        bool repeatable;
        int r = send_once(s3, &full, &repeatable, &why);
        if (failures == 1) {
            deadline_ms = os_clock_mono_ns() / 1000000 + s3->options.retry_ms;
        }
        if (!repeatable || !pause_before_retry(s3, failures, deadline_ms)) {
            return r == 0 ? 0 : err_set(e, r, "%s", why.text);
        }
    }
}
