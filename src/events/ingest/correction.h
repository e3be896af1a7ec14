/* correction: parses the new content of a corrected event, which is a native event without ids. */
#ifndef INGEST_CAPTURE_CORRECTION_H
#define INGEST_CAPTURE_CORRECTION_H

#include "store/queue/queue.h"

#define CORRECTION_BYTES_MAX (1u << 20)

/* `json` must be a valid JSON object. The result points into the arena, and its type is empty if
 * none is given. ERR_INVALID_EVENT, ERR_BODY_TOO_LARGE, ERR_NO_MEMORY. Any thread. */
int correction_parse(struct slice json, struct arena *arena, struct queue_event *out,
                     struct err *e) MUST_CHECK;

#endif
