/* Derives the columns `properties`, `context` and `raw` from a queued event. */
#ifndef SINK_EVENT_PARTS_H
#define SINK_EVENT_PARTS_H

#include "base/buf.h"
#include "store/queue/queue.h"

/* Start with a zeroed struct and reuse it for many events. The slices point into the event or into
 * the struct, and are valid until the next call. */
struct event_parts {
    struct slice properties, context; /* strict JSON objects */
    struct slice raw; /* the event as received; empty if the columns hold all of its values */
    bool damaged;     /* the stored text is not JSON, so it appears only in `raw` */
    struct {
        struct buf text, envelope, properties, context, raw, merged, temporary;
    } memory;
};

/* Parses the text only as far as ev->layout requires. Fails only with ERR_NO_MEMORY. */
int event_parts_read(struct event_parts *parts, const struct queue_event *ev,
                     struct err *e) MUST_CHECK;
/* The same for a new event, which gets its layout. `sound`: json_event_inspect has found
 * that the text, or a value that contains it, needs no repair. */
int event_parts_locate(struct event_parts *parts, struct queue_event *ev, bool sound,
                       struct err *e) MUST_CHECK;
/* After event_parts_locate: `raw` will have {} for the properties, if their column is a copy. */
void event_parts_shorten_raw(struct queue_event *ev);
void event_parts_free(struct event_parts *parts);

#endif
