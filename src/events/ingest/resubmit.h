/* resubmit: sends the content of a rejected entry through capture again. */
#ifndef INGEST_CAPTURE_RESUBMIT_H
#define INGEST_CAPTURE_RESUBMIT_H

#include "events/ingest/capture.h"

struct resubmission {
    struct project project;
    struct queue_rejected entry; /* its text may be a correction */
    struct slice source;         /* empty: taken from the content or the project's keys */
    struct slice caller;         /* the default source of native events */
    /* Runs in the transaction that stores the events, if all are valid. An error undoes it. */
    int (*before_store)(void *ctx, struct store *s, struct err *e);
    /* Runs once on the event loop; with code 0, after the commit. */
    void (*done)(void *ctx, int code, const struct err *e);
    void *ctx;
    uint64_t accepted, duplicates; /* the result */
};

/* Event loop. After 0, *r and the unanswered carrier must stay valid until done runs. */
int resubmit_start(struct capture *c, struct http_request *carrier, struct resubmission *r,
                   struct err *e) MUST_CHECK;

#endif
