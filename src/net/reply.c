/* reply: reading HTTP/1 answers, with llhttp.
 *
 * Interim heads (1xx) are passed over, and a 100 is remembered; 101 was not asked for and is a
 * fault. A body is as long as its chunks, its Content-Length, or the connection; 204 and 304 have
 * none. A head that gives two lengths, or a transfer coding other than chunks, is a fault: where
 * such a body ends is a guess. Trailers are dropped.
 *
 * Memory that is missing makes the answer incomplete (the buffers say failed). */
#include "net/reply.h"

/* What a callback tells llhttp. */
enum { STOP = -1, GO_ON = 0, SKIP_BODY = 1 };

/* Where a field goes; NULL for a trailer. */
static struct buf *open_head(const llhttp_t *parser)
{
    const struct reply *r = parser->data;

    return r->answer->status == 0 ? &r->answer->head : NULL;
}

static int take_name(llhttp_t *parser, const char *at, size_t n)
{
    struct buf *head = open_head(parser);

    for (size_t i = 0; head != NULL && i < n; i++) {
        buf_put_char(head, (char)ascii_lower(at[i]));
    }
    return GO_ON;
}

static int take_text(llhttp_t *parser, const char *at, size_t n)
{
    struct buf *head = open_head(parser);

    if (head != NULL) {
        buf_put(head, at, n);
    }
    return GO_ON;
}

static int end_name(llhttp_t *parser)
{
    struct reply *r = parser->data;

    r->value_at = r->answer->head.len + 2;
    return take_text(parser, ": ", 2);
}

/* llhttp leaves the blanks at the end of a value. */
static int end_value(llhttp_t *parser)
{
    const struct reply *r = parser->data;
    struct buf *head = open_head(parser);

    while (head != NULL && head->len > r->value_at && ascii_space(head->ptr[head->len - 1])) {
        head->len--;
    }
    return take_text(parser, "\n", 1);
}

static bool has_other_coding(const struct reply *r)
{
    struct slice coding;

    return net_header(r->answer, "transfer-encoding", &coding) &&
           !(slice_eq_fold(coding, SLICE("chunked")) && (r->parser.flags & F_CHUNKED) != 0);
}

static int end_head(llhttp_t *parser)
{
    struct reply *r = parser->data;
    unsigned status = parser->status_code;

    if (r->answer->head.failed || parser->http_major != 1 || status < 100 || status == 101 ||
        has_other_coding(r)) {
        return STOP;
    }
    if (status < 200) {
        r->go_on = r->go_on || status == 100;
        buf_clear(&r->answer->head);
        return SKIP_BODY;
    }
    r->answer->status = status;
    return status == 204 || status == 304 ? SKIP_BODY : GO_ON;
}

static int take_body(llhttp_t *parser, const char *at, size_t n)
{
    struct reply *r = parser->data;
    struct buf *body = &r->answer->body;
    size_t room = r->body_max - body->len < n ? (size_t)(r->body_max - body->len) : n;

    buf_put(body, at, room);
    return room < n || body->failed ? STOP : GO_ON;
}

static int end_message(llhttp_t *parser)
{
    struct reply *r = parser->data;

    r->answer->complete = r->answer->status != 0;
    return r->answer->complete ? STOP : GO_ON;
}

void reply_begin(struct reply *r, struct net_answer *answer, uint64_t body_max)
{
    static const llhttp_settings_t settings = {
        .on_header_field = take_name,
        .on_header_field_complete = end_name,
        .on_header_value = take_text,
        .on_header_value_complete = end_value,
        .on_headers_complete = end_head,
        .on_body = take_body,
        .on_message_complete = end_message,
    };

    *answer = (struct net_answer){0};
    buf_init(&answer->head, REPLY_HEAD_MAX);
    *r = (struct reply){.answer = answer, .body_max = body_max};
    llhttp_init(&r->parser, HTTP_RESPONSE, &settings);
    /* Both are safe, because a connection carries one request: the final head may follow an interim
     * one that says "close", and chunks override a length. */
    llhttp_set_lenient_keep_alive(&r->parser, 1);
    llhttp_set_lenient_chunked_length(&r->parser, 1);
    r->parser.data = r;
}

/* Nothing more is read. Half a head is dropped, so that net_header sees whole lines. */
static enum reply_step finish(struct reply *r)
{
    if (r->answer->status == 0) {
        buf_clear(&r->answer->head);
        return REPLY_BAD;
    }
    return REPLY_DONE;
}

enum reply_step reply_feed(struct reply *r, struct slice bytes)
{
    while (bytes.len > 0 && !r->stopped) {
        size_t n = bytes.len;

        if (r->answer->status == 0) {
            n = n < REPLY_HEAD_MAX - r->head_bytes ? n : REPLY_HEAD_MAX - r->head_bytes;
            r->head_bytes += n;
        }
        r->stopped = n == 0 || llhttp_execute(&r->parser, bytes.ptr, n) != HPE_OK;
        bytes = slice_from(bytes, n);
    }
    return r->stopped ? finish(r) : REPLY_MORE;
}

enum reply_step reply_end(struct reply *r)
{
    (void)llhttp_finish(&r->parser); /* calls end_message if the body ends with the connection */
    return finish(r);
}
