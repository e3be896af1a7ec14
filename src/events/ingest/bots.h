/* bots: what capture does with the events of a bot. */
#ifndef INGEST_BOTS_H
#define INGEST_BOTS_H

#include "events/ingest/internal.h"

/* Removes the site script's events from the batch, and marks those of posthog-js. Any thread. */
int bots_screen(struct capture_batch *b, struct err *e) MUST_CHECK;

#endif
