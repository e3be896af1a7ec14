/* Reports requests that carry a project's token to an endpoint that does not exist. */
#ifndef INGEST_UNKNOWN_ENDPOINT_H
#define INGEST_UNKNOWN_ENDPOINT_H

#include "http/unmatched.h"

http_unmatched_fn unknown_endpoint_observe;

#endif
