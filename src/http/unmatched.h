/* Lets a product see the POST requests whose path has no route. */
#ifndef HTTP_UNMATCHED_H
#define HTTP_UNMATCHED_H

#include "http/http.h"

/* Gets the request without its body, and must not respond. If the body is sampled, a second call
 * has its start, and `req` is NULL. */
typedef void http_unmatched_fn(void *ctx, struct http_request *req, struct slice path,
                               struct slice body);
void http_observe_unmatched(struct http_server *s, http_unmatched_fn *observe, void *ctx);

/* The rest is internal to the HTTP server. */
struct http_unmatched {
    http_unmatched_fn *observe; /* may be NULL */
    void *ctx;
    struct buf sample; /* the path, then the body */
    size_t path_len, missing;
    uint64_t sample_id, second;
    unsigned samples; /* begun in that second */
};

struct http_conn;
void http_unmatched_begin(struct http_request *req);
void http_unmatched_feed(struct http_conn *c, const char *bytes, size_t n);

#endif
