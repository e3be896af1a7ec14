/* Requests what the warnings need to know about the project. None of it is required: what the
 * server does not return, because it is unreachable or the key lacks a scope, stays empty. */
#ifndef CLIENT_IMPORT_PROJECT_H
#define CLIENT_IMPORT_PROJECT_H

#include "client/client.h"

struct import_webhook {
    char label[256];  /* its ID and name */
    struct buf names; /* of the events that it sends, each with a NUL; empty for all */
    bool warned;
};

struct import_project {
    int64_t first_live_us;   /* 0: it has no live events */
    int64_t last_erasure_us; /* 0: no user was erased */
    char timezone[65];
    struct buf webhooks; /* of struct import_webhook */
    char unchecked[400]; /* which warnings are left out, and why; or empty */
};

/* `path` is the project's in the API. Events of `source` and of the default source do not count as
 * live. *out starts zeroed. */
void import_project_read(const struct client *client, const char *path, const char *source,
                         struct import_project *out);
void import_project_free(struct import_project *p);

#endif
