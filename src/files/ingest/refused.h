/* refused: counts each project's refused uploads since the server started, so that a broken sender
 * does not look idle. Any thread. Nothing is written or logged, because strangers cause most. */
#ifndef FILES_INGEST_REFUSED_H
#define FILES_INGEST_REFUSED_H

#include <stdint.h>

struct http_request;

struct refused_uploads {
    int64_t project;
    uint64_t count;
    uint64_t latest_ms; /* Unix time */
    char reason[200];   /* of the latest */
};

/* A client's retries of the same request count once. */
void refused_uploads_add(int64_t project, const struct http_request *req, const char *reason);
/* Its count is 0 if there were none. */
struct refused_uploads refused_uploads_of(int64_t project);

#endif
