/* One request to a tus server, over the same libcurl handle as the other verbs' requests, but with
 * what those do not have: PATCH and HEAD, a body that is read from a file as it goes out, headers
 * of the answer, and an answer that comes before the body is out.
 *
 * A body goes out with Expect: 100-continue (libcurl adds it to large ones), so that most refusals
 * cost nothing. A server that refuses in the middle answers and closes; libcurl then reports the
 * failed send, although the answer is there: an error status whose headers are complete counts as
 * the answer. Silence: no byte moved for timeout_s; after the last byte of a file a second more for
 * every 64 MiB of it, because the far side may read it all once more before it answers.
 *
 * Failures are answers. Nothing is written. */
#include <stdio.h>
#include <string.h>

#include "base/ensure.h"
#include "client/client_internal.h"
#include "client/tus/tus_client_internal.h"
#include "net/retry_after.h"
#include "os/os.h"
#include "term/interrupt.h"

#define ANSWER_BODY_MAX       65536
#define ANSWER_BYTES_MAX      (4u << 20) /* more body than this is no answer to anything here */
#define REREAD_BYTES_A_SECOND (UINT64_C(64) << 20)

struct exchange {
    struct client *client;
    const struct tus_request *req;
    struct tus_answer *answer;
    struct progress progress;
    struct err *err;
    uint64_t at;     /* next byte of the file to hand to libcurl */
    uint64_t end;    /* size of the file */
    uint64_t taken;  /* of the answer's body, kept or not */
    bool head_done;  /* the final answer's headers are complete */
    bool unreadable; /* the file */
    bool silent, too_big;
    curl_off_t moved;
    uint64_t moved_at_ns;
    char error[CURL_ERROR_SIZE];
};

/* Too long to be one: as if it were not there, so that what needs it says so. */
static void copy_value(const char *value, char *out, size_t size)
{
    (void)snprintf(out, size, "%s", strlen(value) < size ? value : "");
}

static void read_headers(const struct client *c, struct tus_answer *a)
{
    a->has_offset = tus_client_number(slice_cstr(client_header(c, "Upload-Offset")), &a->offset);
    a->has_length = tus_client_number(slice_cstr(client_header(c, "Upload-Length")), &a->length);
    a->has_retry_after = retry_after_parse_ms(slice_cstr(client_header(c, "Retry-After")),
                                              os_clock_real_ms(), &a->retry_after_ms);
    (void)tus_client_number(slice_cstr(client_header(c, "Tus-Max-Size")), &a->max_size);
    copy_value(client_header(c, "Location"), a->location, sizeof a->location);
    copy_value(client_header(c, "Upload-Expires"), a->expires, sizeof a->expires);
    a->given_up = client_header(c, "Artifact-Given-Up")[0] != '\0';
    a->withheld = client_header(c, "Artifact-Withheld")[0] != '\0';
    buf_put_cstr(&a->receipt, client_header(c, "Artifact-Receipt"));
}

static size_t on_header(char *p, size_t size, size_t n, void *ctx)
{
    struct exchange *x = ctx;
    if (slice_trim(slice_of(p, size * n)).len == 0) {
        x->head_done = outbound_status(x->client->curl) >= 200;
    }
    return size * n;
}

static size_t on_body(char *p, size_t size, size_t n, void *ctx)
{
    struct exchange *x = ctx;
    size_t len = size * n;
    size_t room = x->answer->body.limit - x->answer->body.len;
    buf_put(&x->answer->body, p, len < room ? len : room);
    x->taken += len;
    x->too_big = x->taken > ANSWER_BYTES_MAX;
    return x->too_big || x->answer->body.failed ? CURL_WRITEFUNC_ERROR : len;
}

static size_t on_read(char *p, size_t size, size_t n, void *ctx)
{
    struct exchange *x = ctx;
    uint64_t left = x->end - x->at;
    size_t want = size * n < left ? size * n : (size_t)left;
    if (want == 0) {
        return 0;
    }
    int64_t got = os_pread_full(x->req->content->fd, p, want, x->at);
    if (got <= 0) {
        x->unreadable = true;
        if (got < 0) {
            (void)err_os(x->err, (int)got, "read", x->req->content->name);
        } else {
            (void)err_set(x->err, ERR_IO, "%.200s: was truncated while it was sent",
                          x->req->content->name);
        }
        return CURL_READFUNC_ABORT;
    }
    x->at += (uint64_t)got;
    return (size_t)got;
}

/* libcurl begins anew when a kept connection turns out to be closed, or the server does not know
 * Expect (417). */
static int on_seek(void *ctx, curl_off_t offset, int origin)
{
    struct exchange *x = ctx;
    ensure(origin == SEEK_SET);
    ensure(offset >= 0);
    ensure((uint64_t)offset <= x->end - x->req->offset);
    x->at = x->req->offset + (uint64_t)offset;
    return CURL_SEEKFUNC_OK;
}

/* Called about once a second and whenever something moves. */
static int on_progress(void *ctx, curl_off_t down_total, curl_off_t down, curl_off_t up_total,
                       curl_off_t up)
{
    struct exchange *x = ctx;
    (void)down_total;
    (void)up_total;
    uint64_t now_ns = os_clock_mono_ns();
    if (down + up != x->moved || x->moved_at_ns == 0) {
        x->moved = down + up;
        x->moved_at_ns = now_ns;
    }
    if (x->req->content != NULL) {
        progress_update(&x->progress, x->req->offset + (uint64_t)up);
    }
    uint64_t patience_s = x->client->timeout_s;
    if (x->req->content != NULL && x->at == x->end) {
        patience_s += x->end / REREAD_BYTES_A_SECOND;
    }
    x->silent = now_ns - x->moved_at_ns >= patience_s * UINT64_C(1000000000);
    return x->silent || interrupt_came() ? 1 : 0;
}

static bool set_request(struct exchange *x, struct curl_slist *headers)
{
    CURL *h = x->client->curl;
    const struct tus_request *req = x->req;
    const struct outbound_request common = {.url = req->url,
                                            .headers = headers,
                                            .error = x->error,
                                            .on_header = on_header,
                                            .on_body = on_body,
                                            .on_progress = on_progress,
                                            .ctx = x};
    bool ok = client_configure(x->client, common);
    if (req->method == TUS_HEAD) {
        ok = ok && OUTBOUND_SET(h, NOBODY, 1L);
    } else if (req->method == TUS_OPTIONS) {
        ok = ok && OUTBOUND_SET(h, CUSTOMREQUEST, "OPTIONS");
    } else if (req->method == TUS_POST) {
        const char *body = req->json != NULL ? req->json : "";
        ok = ok && OUTBOUND_SET(h, POST, 1L) && OUTBOUND_SET(h, POSTFIELDS, body) &&
             OUTBOUND_SET(h, POSTFIELDSIZE_LARGE, (curl_off_t)strlen(body));
    } else if (req->method == TUS_PATCH) {
        ok = ok && OUTBOUND_SET(h, UPLOAD, 1L) && OUTBOUND_SET(h, CUSTOMREQUEST, "PATCH") &&
             OUTBOUND_SET(h, INFILESIZE_LARGE, (curl_off_t)(x->end - x->at)) &&
             OUTBOUND_SET(h, UPLOAD_BUFFERSIZE, (long)TUS_BUFFER_BYTES) &&
             OUTBOUND_SET(h, READFUNCTION, on_read) && OUTBOUND_SET(h, READDATA, x) &&
             OUTBOUND_SET(h, SEEKFUNCTION, on_seek) && OUTBOUND_SET(h, SEEKDATA, x);
    }
    return ok;
}

static enum tus_outcome judge(struct exchange *x, CURLcode r)
{
    static const enum tus_outcome of[] = {
        [CLIENT_ABSENT] = TUS_ABSENT, [CLIENT_LOST] = TUS_LOST, [CLIENT_BROKEN] = TUS_BROKEN};
    struct tus_answer *a = x->answer;
    read_headers(x->client, a);
    a->status = outbound_status(x->client->curl);
    a->moved_ns = x->moved > 0 ? x->moved_at_ns : 0;
    a->all_sent = x->req->content != NULL && x->at == x->end;
    if (r == CURLE_OK || (x->head_done && a->status >= 300 && r != CURLE_OUT_OF_MEMORY)) {
        return a->body.failed || a->receipt.failed ? TUS_NO_MEMORY : TUS_ANSWERED;
    }
    a->status = 0; /* a 100, or a part of an answer, is none */
    if (x->unreadable) {
        return TUS_UNREADABLE; /* on_read has said why */
    }
    if (interrupt_came()) {
        (void)err_set(x->err, ERR_REFUSED, "stopped");
        return TUS_INTERRUPTED;
    }
    if (r == CURLE_OUT_OF_MEMORY || a->body.failed || a->receipt.failed) {
        return TUS_NO_MEMORY;
    }
    enum client_failure failure = client_failure_of(r);
    client_failure_text(x->client, failure,
                        x->silent             ? "the request timed out"
                        : x->too_big          ? "the response is too long"
                        : x->error[0] != '\0' ? x->error
                                              : curl_easy_strerror(r),
                        x->err);
    return of[failure];
}

enum tus_outcome tus_exchange(struct client *c, const struct tus_request *req,
                              struct tus_answer *answer, struct err *e)
{
    struct exchange x = {.client = c, .req = req, .answer = answer, .err = e};
    struct curl_slist *headers = NULL;
    enum tus_outcome out = TUS_NO_MEMORY;
    *answer = (struct tus_answer){0};
    buf_init(&answer->body, req->json != NULL ? ANSWER_BYTES_MAX : ANSWER_BODY_MAX);
    buf_init(&answer->receipt, 0); /* a header line; libcurl bounds them all together */
    if (req->content != NULL) {
        ensure(req->offset <= req->content->size);
        x.at = req->offset;
        x.end = req->content->size;
    }
    progress_start_silent(&x.progress, "sending", x.end, x.at);
    bool ok = true;
    for (const char *const *line = req->headers; ok && *line != NULL; line++) {
        ok = outbound_add_header(&headers, *line);
    }
    if (ok && req->method == TUS_POST && c->authorization.len > 0) {
        ok = outbound_add_header(&headers, c->uploads_need_key ? c->authorization.ptr
                                                               : "Tallyman-Has-Key: 1");
    }
    if (ok && set_request(&x, headers)) {
        out = judge(&x, curl_easy_perform(c->curl));
    }
    c->answered = c->answered || out == TUS_ANSWERED;
    curl_easy_reset(c->curl); /* the handle must not keep a pointer to this frame */
    outbound_free_headers(headers);
    progress_end();
    if (out == TUS_NO_MEMORY) {
        (void)err_set(e, ERR_NO_MEMORY, "out of memory");
    }
    return out;
}

void tus_answer_free(struct tus_answer *answer)
{
    buf_free(&answer->receipt);
    buf_free(&answer->body);
}
