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
/* The same for a new event, which gets its layout. `checked`: the text is a value that
 * json_event_check has accepted. */
int event_parts_locate(struct event_parts *parts, struct queue_event *ev, bool checked,
                       struct err *e) MUST_CHECK;
void event_parts_free(struct event_parts *parts);

#endif
