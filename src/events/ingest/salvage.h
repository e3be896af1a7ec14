/* Recovers what it can from a request body that is not valid JSON. Any thread. */
#ifndef INGEST_CAPTURE_SALVAGE_H
#define INGEST_CAPTURE_SALVAGE_H

#include "base/slice.h"

/* Overwrites surplus commas between the events of a batch with spaces. The events themselves and
 * all byte offsets stay the same. Returns whether there were any. */
bool salvage_commas(char *text, size_t len);

/* Copies the first string that follows `"name":` anywhere in the text, if it fits into `out`, and
 * returns it; else an empty slice. NUL bytes are skipped, so ASCII in UTF-16 is found too. */
struct slice salvage_string(struct slice text, const char *name, char *out, size_t size);

/* "UTF-16" or "UTF-32" if the text begins like JSON in that encoding, else NULL. */
const char *salvage_wide_encoding(struct slice text);

#endif
