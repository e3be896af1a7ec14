/* Turns the server's settings into the options of the capture endpoints. */
#ifndef SERVER_SERVE_CAPTURE_H
#define SERVER_SERVE_CAPTURE_H

#include "config/config.h"
#include "events/ingest/capture.h"

/* Call it before the sandbox is entered, since it reads the country database. The caller frees
 * out->countries and out->zone_countries. */
int serve_capture_options(const struct config *c, struct capture_options *out,
                          struct err *e) MUST_CHECK;
/* The directory of posthog-js, which may not exist. It is valid for the life of the process. */
const char *serve_sdk_directory(const struct config *c);

#endif
