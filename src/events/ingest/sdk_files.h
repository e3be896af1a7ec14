/* Serves the site script, and the files of posthog-js that its snippet loads from `api_host`. */
#ifndef INGEST_SDK_FILES_H
#define INGEST_SDK_FILES_H

#include "http/http.h"

struct sdk_files;

/* Borrows the directory's path, and reads nothing yet. NULL if out of memory. */
struct sdk_files *sdk_files_new(const char *directory);
/* After the HTTP server is freed. Accepts NULL. */
void sdk_files_free(struct sdk_files *files);
/* Responds with the file that the last segment of the request's path names. */
void sdk_files_serve(struct sdk_files *files, struct http_request *req);

#endif
