/* Requests what the checks need to know about the project. What the server does not return stays
 * empty. */
#ifndef CLIENT_IMPORT_PROJECT_H
#define CLIENT_IMPORT_PROJECT_H

#include "client/client.h"

struct import_webhook {
    char label[256];  /* its ID and name */
    struct buf names; /* of the events that it sends, each with a NUL; empty for all */
    bool is_reached, is_reported;
};

struct import_project {
    int64_t first_live_us; /* 0: it has no live events */
    int64_t last_live_us;  /* INT64_MAX unless they all arrived late, as an import's do */
    char timezone[65];
    struct buf webhooks; /* of struct import_webhook */
    char unchecked[400]; /* which checks are left out, and why; or empty */
    char lacked[64];     /* the scopes that were refused, or empty */
    bool failed;         /* the reason is not that the key or the server lacks the means */
    bool cannot_query;   /* the server; first_live_us is then when the project was created */
};

/* `path` is the project's in the API. Events of `source` and of the default source do not count as
 * live. If the results are only for warnings, each request is brief and made once. *out starts
 * zeroed. */
void import_project_read(struct client_target target, const char *path, const char *source,
                         bool only_warns, struct import_project *out);
/* Whether the key may not make that request. */
bool import_is_refusal(const struct client_answer *response);
void import_project_free(struct import_project *p);

#endif
