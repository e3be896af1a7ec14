/* Encodes a captured event as a webhook item, alike from SQLite and from ClickHouse. */
#ifndef PIPELINE_EVENT_ITEM_H
#define PIPELINE_EVENT_ITEM_H

#include "pipeline/source.h"
#include "store/queue/queue.h"

struct event_item {
    int64_t id, revision, corrected_ms;
    struct queue_event columns; /* without text and envelope */
    struct slice properties, context;
};

/* What event_item_decode expects, in this order. */
#define EVENT_ITEM_SELECT                                                                         \
    "event_id, revision, toUnixTimestamp64Milli(corrected_at) AS corrected_ms,"                   \
    " toUnixTimestamp64Milli(received_at) AS received_ms,"                                        \
    " toUnixTimestamp64Micro(timestamp) AS timestamp_us,"                                         \
    " toUnixTimestamp64Micro(timestamp_sent) AS timestamp_sent_us,"                               \
    " toUnixTimestamp64Milli(sent_at) AS sent_at_ms, replaceAll(toString(uuid), '-', '') AS hex," \
    " time_note, type, event, distinct_id, anonymous_id, session_id, source, message_id,"         \
    " library, library_version, properties, context"

/* Reads a JSONEachRow row. The texts live in `memory` until its next use. */
int event_item_decode(struct slice row, struct buf *memory, struct event_item *out,
                      struct err *e) MUST_CHECK;
/* Adds the item at the page's current position. */
void event_item_add(struct page *page, const struct event_item *item);

#endif
