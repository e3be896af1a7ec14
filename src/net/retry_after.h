/* retry_after: the Retry-After response header. Pure. */
#ifndef NET_RETRY_AFTER_H
#define NET_RETRY_AFTER_H

#include <stdbool.h>
#include <stdint.h>

#include "base/slice.h"

/* Reads seconds (at most nine digits) or an HTTP date as a delay from `now_ms`, in Unix time.
 * Returns false and leaves *out alone for anything else, and for a date in the past. */
bool retry_after_parse_ms(struct slice value, uint64_t now_ms, uint64_t *out);

#endif
