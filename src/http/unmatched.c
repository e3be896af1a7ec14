/* The response to an unknown path does not wait for the body, so the body is sampled while the
 * connection drains. The server has one sample, which a newer request replaces. */
#include "http/unmatched.h"

#include "http/conn.h"

#define SAMPLE_BYTES_MAX   (512u << 10)
#define SAMPLES_PER_SECOND 16

void http_observe_unmatched(struct http_server *s, http_unmatched_fn *observe, void *ctx)
{
    s->unmatched.observe = observe;
    s->unmatched.ctx = ctx;
}

void http_unmatched_begin(struct http_request *req)
{
    struct http_unmatched *u = &req->server->unmatched;
    uint64_t second = req->server->now_ms / 1000;

    u->observe(u->ctx, req, req->head.path, SLICE(""));
    if (u->second != second) {
        u->second = second;
        u->samples = 0;
    }
    if (req->head.chunked || req->head.length == 0 || u->samples == SAMPLES_PER_SECOND) {
        return;
    }
    u->samples++;
    req->conn->sample_id = ++u->sample_id;
    u->missing = req->head.length < SAMPLE_BYTES_MAX ? req->head.length : SAMPLE_BYTES_MAX;
    u->path_len = req->head.path.len;
    buf_free(&u->sample);
    buf_put_slice(&u->sample, req->head.path);
}

void http_unmatched_feed(struct http_conn *c, const char *bytes, size_t n)
{
    struct http_unmatched *u = &c->server->unmatched;

    if (u->missing == 0 || c->sample_id != u->sample_id) {
        return;
    }
    n = n < u->missing ? n : u->missing;
    buf_put(&u->sample, bytes, n);
    u->missing -= n;
    if (u->missing == 0 && !u->sample.failed) {
        u->observe(u->ctx, NULL, slice_of(u->sample.ptr, u->path_len),
                   slice_from(buf_slice(&u->sample), u->path_len));
        buf_free(&u->sample);
    }
}
