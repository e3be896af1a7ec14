/* Records a request to erase payloads as an event of the history. The journal applies it later. */
#ifndef INGEST_HISTORY_ERASE_H
#define INGEST_HISTORY_ERASE_H

#include <sys/queue.h>

#include "history/ingest/history.h"
#include "history/journal/erasure.h"

/* The caller zeroes it, fills the first part, and keeps it until `done` has run. */
struct history_erasure {
    struct erasure_ids set;
    struct slice allowed; /* the sources that the events may have, as in sources.h */
    /* Runs once on the event loop, after the commit or with an error that is safe to show. */
    void (*done)(void *ctx, const struct uuid *erasure_event_id, const struct err *e);
    void *ctx;

    struct history *h;
    struct err e;
    STAILQ_ENTRY(history_erasure) link;
};

/* Checks the events on a thread that the carrier lends, then appends the erasure event. */
void history_erase(struct history *h, struct http_request *carrier, struct history_erasure *job);

#endif
