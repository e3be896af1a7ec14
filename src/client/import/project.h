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
    bool is_accepted; /* the import's source has events of this name in it */
};

struct import_span {
    int64_t since_us, until_us;
};

/* Set the first five fields and zero the others. The strings are borrowed. */
struct import_project {
    struct client_target target;
    const char *path;   /* the project's in the API */
    const char *source; /* its events, and those of the default source, do not count as live */
    bool only_warns;    /* so each request is brief and made once */
    bool asks_again;    /* about an overlap that `source` has accepted */
    char timezone[65];
    struct buf webhooks;        /* of struct import_webhook */
    struct buf periods;         /* of struct import_period, sorted by name */
    struct import_span covered; /* `periods` serves the rows between these times */
    struct import_span read;    /* and has the live events between these */
    int64_t piece_us;   /* of the next request; 0 until one has exceeded the server's limits */
    unsigned widenings; /* of `covered`, in search of an accepted overlap */
    struct import_period life; /* since the project was created, for any name */
    char unchecked[400];       /* which checks are left out, and why; or empty */
    struct err refusal;        /* why the server refuses the key or the project, if it does */
    bool failed;               /* the reason is not that the server lacks the means */
    bool cannot_query;         /* the server, so `life` stands for every period */
};

/* Reads the settings and the webhooks. */
void import_project_read(struct import_project *p);
/* The live period that an event of this name and time lies in, unless that overlap was accepted.
 * It asks the server about the days around the times that it has been given, so the cost follows
 * the import's period. The result is valid until the next call, and is null after a failure. */
const struct import_period *import_project_overlap(struct import_project *p, struct slice name,
                                                   int64_t time_us);
/* Tells the server that the import with this token is complete. Returns its number, or 0 if it has
 * none or the request has failed. */
int64_t import_project_finish(const struct import_project *p, const char *token);
void import_project_free(struct import_project *p);

#endif
