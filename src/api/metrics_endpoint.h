/* metrics_endpoint: GET /metrics. */
#ifndef API_METRICS_ENDPOINT_H
#define API_METRICS_ENDPOINT_H

struct http_request;

/* The route's handler; ctx is the struct manage. */
void metrics_endpoint(void *ctx, struct http_request *req);

#endif
