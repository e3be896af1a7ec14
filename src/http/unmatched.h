/* Lets a product see the POST requests whose path has no route. */
#ifndef HTTP_UNMATCHED_H
#define HTTP_UNMATCHED_H

#include "http/http.h"

/* `observe` gets the request without its body, and must not respond. */
void http_observe_unmatched(struct http_server *s,
                            void (*observe)(void *ctx, struct http_request *req), void *ctx);

#endif
