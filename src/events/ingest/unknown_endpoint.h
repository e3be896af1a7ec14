/* Reports requests that carry a project's token to an endpoint that does not exist. */
#ifndef INGEST_UNKNOWN_ENDPOINT_H
#define INGEST_UNKNOWN_ENDPOINT_H

#include "http/http.h"

/* For http_observe_unmatched. Only the headers are searched for a token. */
void unknown_endpoint_observe(void *capture, struct http_request *req);

#endif
