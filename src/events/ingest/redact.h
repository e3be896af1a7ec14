/* Removes members from JSON text by name, and keeps all other values byte for byte. */
#ifndef INGEST_CAPTURE_REDACT_H
#define INGEST_CAPTURE_REDACT_H

#include "base/slice.h"

/* `json` has passed json_event_check, and `out` holds json.len bytes. Names match at any depth,
 * also when they are repeated or written with escapes. */
struct slice redact_members(struct slice json, const struct slice *names, size_t count, char *out);

#endif
