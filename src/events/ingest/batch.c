/* batch: the table of a request's events, which grows as they are parsed, up to the bound of the
 * configuration. Of memory, or past the bound: an answer, and nothing of the request is stored. */
#include <stdlib.h>

#include "base/array.h"
#include "events/ingest/internal.h"

struct capture_event *capture_add(struct capture_batch *b, uint32_t index, struct err *e)
{
    if (b->count == b->c->options.batch_events_max) {
        (void)err_set(e, ERR_TOO_MANY_EVENTS, "more than %u events in one request",
                      b->c->options.batch_events_max);
        return NULL;
    }
    if (!ARRAY_RESERVE(b->event, b->count, b->cap, 1)) {
        (void)err_set(e, ERR_NO_MEMORY, "out of memory for the events of a request");
        return NULL;
    }
    struct capture_event *ev = &b->event[b->count++];
    *ev = (struct capture_event){.index = index};
    return ev;
}

void capture_reject(struct capture_batch *b, struct capture_event *ev, const char *why)
{
    ev->outcome = b->dialect == CAPTURE_POSTHOG_V1 ? CAPTURE_DROPPED : CAPTURE_REJECTED;
    ev->reason = why;
}

void capture_release(struct capture_batch *b)
{
    decoded_free(&b->decoded);
    arena_free(&b->arena);
    free(b->event);
    b->event = NULL;
    b->count = 0;
    b->cap = 0;
    b->token = (struct slice){0};
}
