/* Requests what the checks need to know about the project. What the server does not return stays
 * empty. */
#ifndef CLIENT_IMPORT_PROJECT_H
#define CLIENT_IMPORT_PROJECT_H

#include "client/client.h"
#include "events/ingest/name_hash.h"

struct import_webhook {
    char label[256];  /* its ID and name */
    struct buf names; /* of struct name_hash: the events that it sends; empty for all */
    int64_t created_us;
    bool is_reached;
};

/* When live events of one name were recorded. */
struct import_period {
    struct name_hash name; /* first */
    int64_t first_us, last_us;
};

struct import_project {
    char timezone[65];
    struct buf webhooks;       /* of struct import_webhook */
    struct buf periods;        /* of struct import_period, sorted by name */
    struct import_period life; /* since the project was created, for any name */
    char unchecked[400];       /* which checks are left out, and why; or empty */
    struct err refusal;        /* why the server refuses the key or the project, if it does */
    bool failed;               /* the reason is not that the server lacks the means */
    bool cannot_query;         /* the server, so `life` stands for every period */
};

/* `path` is the project's in the API. Events of `source` and of the default source do not count as
 * live. If the results are only for warnings, each request is brief and made once. *out starts
 * zeroed. */
void import_project_read(struct client_target target, const char *path, const char *source,
                         bool only_warns, struct import_project *out);
/* Null if no live event has that name. */
const struct import_period *import_project_period(const struct import_project *p,
                                                  struct slice name);
void import_project_free(struct import_project *p);

#endif
