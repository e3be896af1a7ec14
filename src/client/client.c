/* libcurl does the protocol; what is decided here is what may be repeated and for how long.
 *
 * A try ends in one of: answer, busy (429, or 503 with Retry-After), absent (nobody listens, or no
 * TLS session with who does), lost (reset, early end, silence), broken (what came is no HTTP, or
 * too much). Busy: nothing was read or changed (spec/history.md section 5), so every request waits.
 * Lost: only `repeatable` requests, and only while no byte of a 200 went to a sink. Absent: only
 * once this client has had an answer: a server that restarts comes back, one that was never there
 * is a wrong --data, and its message should not take two minutes. Broken: never. All failures are
 * answers to the operator. */
#include "client/client.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <sys/un.h>

#include <curl/curl.h>

#include "base/backoff.h"
#include "base/ensure.h"
#include "client/client_internal.h"
#include "config/config.h"
#include "net/outbound.h"
#include "net/retry_after.h"
#include "os/os.h"
#include "term/interrupt.h"
#include "term/output.h"
#include "term/pause.h"
#include "json/read.h"

#define CONNECT_TIMEOUT_S 10
#define PAUSE_FIRST_MS    100
#define PAUSE_MAX_MS      5000
#define STOPPING_MS       2000                           /* the retry limit after a signal */
#define NOTE_MS           1500                           /* longer pauses are announced */
#define QUERY_BODY_MAX    ((1u << 30) + CLIENT_BODY_MAX) /* the largest query_bytes_max, and more */
#define EXPLAIN_MS        10000 /* 503s that last this long are explained */

enum outcome { ANSWERED, BUSY, ABSENT, LOST, BROKEN, STOPPED, NO_MEMORY };

/* One try. */
struct attempt {
    struct client *client;
    const struct client_request *req;
    struct client_answer *answer;
    bool sunk;    /* a byte of a 200 went to the sink */
    bool stopped; /* the sink said no */
    bool too_big;
    bool silent;          /* nothing moved for timeout_s */
    curl_off_t moved;     /* bytes, both ways */
    uint64_t moved_at_ns; /* when that last grew */
    bool has_retry_after;
    uint64_t retry_after_ms;
    char error[CURL_ERROR_SIZE];
};

const char *client_header(const struct client *c, const char *name)
{
    struct curl_header *header;
    bool found = curl_easy_header(c->curl, name, 0, CURLH_HEADER, -1, &header) == CURLHE_OK;
    return found ? header->value : "";
}

static void read_headers(struct attempt *t)
{
    const struct client *c = t->client;
    struct client_answer *a = t->answer;
    a->cursor_unknown = strcasecmp(client_header(c, "Tallyman-Cursor"), "unknown") == 0;
    a->rolled_back = strcasecmp(client_header(c, "Tallyman-Rolled-Back"), "true") == 0;
    (void)snprintf(a->snapshot_through, sizeof a->snapshot_through, "%s",
                   client_header(c, "Tallyman-Snapshot-Through"));
    (void)snprintf(a->delivery, sizeof a->delivery, "%s", client_header(c, "Tallyman-Delivery"));
    struct slice wait = slice_cstr(client_header(c, "Retry-After"));
    t->has_retry_after = wait.len > 0;
    if (t->has_retry_after && !retry_after_parse_ms(wait, os_clock_real_ms(), &t->retry_after_ms)) {
        t->retry_after_ms = 1000;
    }
}

static size_t on_body(char *p, size_t size, size_t n, void *ctx)
{
    struct attempt *t = ctx;
    size_t len = size * n;
    if (t->req->sink != NULL && outbound_status(t->client->curl) == 200) {
        if (!t->sunk) {
            read_headers(t);
        }
        t->sunk = true;
        t->stopped = !t->req->sink(t->req->sink_ctx, slice_of(p, len));
        return t->stopped ? CURL_WRITEFUNC_ERROR : len;
    }
    t->too_big = t->answer->body.len + len > t->answer->body.limit;
    buf_put(&t->answer->body, p, len);
    return t->answer->body.failed ? CURL_WRITEFUNC_ERROR : len;
}

/* Called about once a second and whenever something moves. Counting bytes by the clock here, and
 * not by libcurl's average speed, lets a sink that blocks for minutes (a pager) do so. */
static int on_progress(void *ctx, curl_off_t down_total, curl_off_t down, curl_off_t up_total,
                       curl_off_t up)
{
    struct attempt *t = ctx;
    (void)down_total;
    (void)up_total;
    uint64_t now_ns = os_clock_mono_ns();
    if (down + up != t->moved || t->moved_at_ns == 0) {
        t->moved = down + up;
        t->moved_at_ns = now_ns;
    }
    t->silent = now_ns - t->moved_at_ns >= t->client->timeout_s * UINT64_C(1000000000);
    return t->silent ? 1 : 0;
}

bool client_configure(struct client *c, struct outbound_request request)
{
    request.unix_socket = c->socket_path;
    request.user_agent = c->agent;
    request.connect_ms =
        1000 * (long)(c->timeout_s < CONNECT_TIMEOUT_S ? c->timeout_s : CONNECT_TIMEOUT_S);
    curl_easy_reset(c->curl);
    return outbound_configure(c->curl, &request);
}

static bool set_request(struct client *c, struct attempt *t, const char *url,
                        struct curl_slist *headers)
{
    CURL *h = c->curl;
    const struct client_request *req = t->req;
    const struct outbound_request common = {.url = url,
                                            .headers = headers,
                                            .error = t->error,
                                            .on_body = on_body,
                                            .on_progress = on_progress,
                                            .ctx = t};
    bool ok = client_configure(c, common);
    if (ok && req->post) {
        ok = OUTBOUND_SET(h, POST, 1L) &&
             OUTBOUND_SET(h, POSTFIELDS, req->body.ptr) && /* borrowed, not copied */
             OUTBOUND_SET(h, POSTFIELDSIZE_LARGE, (curl_off_t)req->body.len);
    }
    return ok && OUTBOUND_SET(h, CUSTOMREQUEST, req->method);
}

/* NULL without memory. */
static struct curl_slist *make_headers(struct client *c, const struct client_request *req)
{
    struct buf line;
    buf_init(&line, 0);
    struct curl_slist *list = NULL;
    buf_printf(&line, "Accept: %s", req->accept != NULL ? req->accept : "application/json");
    buf_put_char(&line, '\0');
    bool ok = !line.failed && outbound_add_header(&list, line.ptr);
    ok = ok && (!req->post || outbound_add_header(&list, "Content-Type: application/json"));
    ok = ok && (c->authorization.len == 0 || outbound_add_header(&list, c->authorization.ptr));
    for (size_t i = 0; ok && req->headers != NULL && req->headers[i] != NULL; i++) {
        ok = outbound_add_header(&list, req->headers[i]);
    }
    buf_free(&line);
    if (!ok) {
        outbound_free_headers(list);
        return NULL;
    }
    return list;
}

enum client_failure client_failure_of(CURLcode r)
{
    switch ((int)r) {
    case CURLE_COULDNT_CONNECT:
    case CURLE_COULDNT_RESOLVE_HOST:
    case CURLE_SSL_CONNECT_ERROR: /* and the next two: no request was sent */
    case CURLE_SSL_CACERT_BADFILE:
    case CURLE_PEER_FAILED_VERIFICATION:
        return CLIENT_ABSENT;
    case CURLE_SEND_ERROR:
    case CURLE_RECV_ERROR:
    case CURLE_GOT_NOTHING:
    case CURLE_PARTIAL_FILE:
    case CURLE_OPERATION_TIMEDOUT:
    case CURLE_ABORTED_BY_CALLBACK:
        return CLIENT_LOST;
    default:
        return CLIENT_BROKEN;
    }
}

void client_failure_text(struct client *c, enum client_failure failure, const char *why,
                         struct err *e)
{
    long os_errno = 0;
    (void)curl_easy_getinfo(c->curl, CURLINFO_OS_ERRNO, &os_errno);
    if (failure != CLIENT_ABSENT) {
        (void)err_set(e, ERR_IO, "%.150s: %.150s", c->where, why);
    } else if (c->socket_path == NULL && strstr(why, "SSL certificate problem") != NULL) {
        (void)err_set(e, ERR_CONNECT,
                      "cannot trust %.100s (%.100s); name a private authority's certificate in "
                      "CURL_CA_BUNDLE",
                      c->where, why);
    } else if (c->socket_path == NULL) {
        (void)err_set(e, ERR_CONNECT, "no server answers at %.180s (%.100s)", c->where, why);
    } else if (os_errno == EACCES) {
        (void)err_set(e, ERR_CONNECT,
                      "cannot connect to %.108s (Permission denied); run the command with sudo or "
                      "as the server's user, or use --url with a key",
                      c->where);
    } else {
        /* libcurl's text names a host and a port that are not in play. */
        (void)err_set(e, ERR_CONNECT,
                      "no server answers at %.108s (%s); is it running? If it uses another "
                      "data directory, give --data, --config or TALLYMAN_DATA",
                      c->where, os_errno != 0 ? strerror((int)os_errno) : "cannot connect");
    }
}

static enum outcome classify(const struct attempt *t, CURLcode r, unsigned status)
{
    static const enum outcome of[] = {
        [CLIENT_ABSENT] = ABSENT, [CLIENT_LOST] = LOST, [CLIENT_BROKEN] = BROKEN};
    if (t->stopped) {
        return STOPPED;
    }
    if (r == CURLE_OUT_OF_MEMORY || (t->answer->body.failed && !t->too_big)) {
        return NO_MEMORY;
    }
    if (r == CURLE_OK) {
        return status == 429 || (status == 503 && t->has_retry_after) ? BUSY : ANSWERED;
    }
    return of[client_failure_of(r)];
}

static enum outcome try_once(struct client *c, struct attempt *t, struct err *e)
{
    struct buf url;
    buf_init(&url, 0);
    buf_printf(&url, "%s%s", c->base, t->req->path);
    if (t->req->query != NULL && t->req->query[0] != '\0') {
        buf_printf(&url, "?%s", t->req->query);
    }
    buf_put_char(&url, '\0');
    struct curl_slist *headers = make_headers(c, t->req);
    enum outcome out = NO_MEMORY;
    CURLcode r = CURLE_OUT_OF_MEMORY;
    if (headers != NULL && !url.failed && set_request(c, t, url.ptr, headers)) {
        r = curl_easy_perform(c->curl);
        t->answer->status = outbound_status(c->curl);
        read_headers(t);
        out = classify(t, r, t->answer->status);
        const char *why = t->silent             ? "the request timed out"
                          : t->too_big          ? "the response exceeds this client's size limit"
                          : t->error[0] != '\0' ? t->error
                                                : curl_easy_strerror(r);
        if (out == ABSENT || out == LOST || out == BROKEN) {
            client_failure_text(c, out == ABSENT ? CLIENT_ABSENT : CLIENT_LOST, why, e);
        }
        /* The handle must not keep a pointer to this frame's memory. */
        curl_easy_reset(c->curl);
    }
    outbound_free_headers(headers);
    buf_free(&url);
    if (out == NO_MEMORY) {
        (void)err_set(e, ERR_NO_MEMORY, "out of memory");
    } else if (out == STOPPED) {
        (void)err_set(e, ERR_REFUSED, "stopped");
    }
    return out;
}

/* How long to wait before the next try; UINT64_MAX: do not try again. */
static uint64_t next_pause_ms(const struct client *c, const struct attempt *t, enum outcome out,
                              unsigned tries)
{
    uint64_t ms = backoff_ms(tries, PAUSE_FIRST_MS, PAUSE_MAX_MS);
    if (t->sunk) {
        return UINT64_MAX;
    }
    if (out == BUSY) {
        return t->retry_after_ms > 0 ? t->retry_after_ms : ms;
    }
    bool again =
        (out == LOST && t->req->repeatable) || (out == ABSENT && t->req->repeatable && c->answered);
    return again ? ms : UINT64_MAX;
}

static void note_pause(const struct client *c, enum outcome out, uint64_t ms, const struct err *e)
{
    if (ms < NOTE_MS) {
        return;
    }
    if (out == BUSY) {
        output_error(c->verb, "%s is busy; retrying in %llu s", c->where,
                     (unsigned long long)(ms / 1000));
    } else {
        output_error(c->verb, "%s; retrying in %llu s", e->text, (unsigned long long)(ms / 1000));
    }
}

/* Copies the string member of that name into out, cut to fit; "" when there is none. */
static void text_member(struct slice object, struct slice name, char *out, size_t size)
{
    struct slice value;
    struct slice inner;
    struct buf text;
    buf_init(&text, 0);
    out[0] = '\0';
    if (json_member(object, name, &value) && json_string_raw(value, &inner) && inner.len < 65536) {
        json_unescape(inner, &text);
        (void)snprintf(out, size, "%.*s", (int)text.len, text.ptr != NULL ? text.ptr : "");
    }
    buf_free(&text);
}

#define REFUSAL_SIZE 4096

static const char *describe_refusal(const struct client *c, const struct client_answer *answer,
                                    size_t message_size, char out[REFUSAL_SIZE])
{
    char code[64];
    char message[REFUSAL_SIZE - 320];
    ensure(answer->status != 0);
    text_member(buf_slice(&answer->body), SLICE("error"), code, sizeof code);
    text_member(buf_slice(&answer->body), SLICE("message"), message,
                message_size < sizeof message ? message_size : sizeof message);
    if (answer->status / 100 == 3) {
        (void)snprintf(message, sizeof message, CLIENT_REDIRECT_HINT);
    }
    bool limited_by_key = (answer->status == 401 || answer->status == 403) &&
                          c->socket_path != NULL && c->authorization.len != 0;
    (void)snprintf(
        out, REFUSAL_SIZE, "%.100s returned %u%s%s%s%s%s", c->where, answer->status,
        code[0] != '\0' ? " " : "", code, message[0] != '\0' ? ": " : "", message,
        limited_by_key
            ? " (the socket gives full access only without TALLYMAN_TOKEN and --token-file)"
            : "");
    return out;
}

/* Short pauses would otherwise add up to minutes of silence. */
static bool needs_explanation(const struct client_answer *answer, uint64_t spent_ms)
{
    return client_answer_is(answer, 503, "cluster_unavailable") ||
           (answer->status == 503 && spent_ms >= EXPLAIN_MS);
}

static void note_unavailable(const struct client *c, const struct client_answer *answer)
{
    char text[REFUSAL_SIZE];
    output_error(c->verb, "%s. Retrying for up to %llu s",
                 describe_refusal(c, answer, REFUSAL_SIZE, text), (unsigned long long)c->retry_s);
}

int client_do(struct client *c, const struct client_request *req, struct client_answer *answer,
              struct err *e)
{
    uint64_t failing_since_ns = 0;
    bool explained = false;
    *answer = (struct client_answer){0};
    buf_init(&answer->body, req->is_query ? QUERY_BODY_MAX : CLIENT_BODY_MAX);
    for (unsigned tries = 1;; tries++) {
        struct attempt t = {.client = c, .req = req, .answer = answer};
        uint64_t start_ns = os_clock_mono_ns();
        buf_clear(&answer->body);
        enum outcome out = try_once(c, &t, e);
        if (out == ANSWERED) {
            c->answered = true;
            return 0;
        }
        failing_since_ns = tries == 1 ? start_ns : failing_since_ns;
        uint64_t pause = next_pause_ms(c, &t, out, tries);
        uint64_t spent_ms = (os_clock_mono_ns() - failing_since_ns) / 1000000;
        bool stopping = interrupt_came() && spent_ms + pause > STOPPING_MS;
        if (pause == UINT64_MAX || stopping || spent_ms + pause > c->retry_s * 1000) {
            c->answered = c->answered || out == BUSY || t.sunk;
            return out == BUSY ? 0 : e->code; /* a 429 to the end is the answer */
        }
        c->answered = c->answered || out == BUSY;
        if (out == BUSY && !explained && needs_explanation(answer, spent_ms)) {
            note_unavailable(c, answer);
            explained = true;
        }
        note_pause(c, out, pause, e);
        if (interrupt_came()) {
            pause_ms(pause);
        } else {
            (void)interrupt_pause_ms(pause);
        }
    }
}

void client_answer_free(struct client_answer *answer)
{
    buf_free(&answer->body);
}

bool client_answer_is(const struct client_answer *answer, unsigned status, const char *code)
{
    struct slice value;
    struct slice inner;
    return answer->status == status &&
           json_member(buf_slice(&answer->body), SLICE("error"), &value) &&
           json_string_raw(value, &inner) && json_string_is(inner, slice_cstr(code));
}

int client_refusal(const struct client *c, const struct client_answer *answer, struct err *e)
{
    char text[REFUSAL_SIZE];
    return err_set(e, ERR_REFUSED, "%s", describe_refusal(c, answer, 200, text));
}

void client_print_refusal(const struct client *c, const struct client_answer *answer)
{
    char text[REFUSAL_SIZE];
    output_error(c->verb, "%s", describe_refusal(c, answer, REFUSAL_SIZE, text));
}
