/* Decides whether a top-level member of an event can be read back from a scalar column. */
#ifndef SINK_EVENT_COLUMNS_H
#define SINK_EVENT_COLUMNS_H

#include "store/queue/queue.h"

/* `name` is the text between the quotes and `value` is JSON. Also true for the members that carry
 * the project's key, which is not event data. */
bool event_columns_hold(const struct queue_event *ev, struct slice name, struct slice value);

#endif
