/* units: parses sizes and durations for settings, options and API fields. A number may have a
 * decimal fraction, and a space may separate it from its unit. */
#ifndef BASE_UNITS_H
#define BASE_UNITS_H

#include <stdint.h>

#include "base/slice.h"

/* "4096", "1.5 GiB", "10mb". KB to TB are powers of 1000; K to T and KiB to TiB are powers of 1024.
 * Case is ignored. The result is rounded down. */
bool units_parse_size(struct slice text, uint64_t *bytes);
/* "30d", "1h30m", "2 hours": a superset of Go's syntax, up to 100 years and rounded up. A whole
 * number without a unit is multiplied by default_unit_ms, or refused if that is 0. */
bool units_parse_duration(struct slice text, uint64_t default_unit_ms, uint64_t *ms);

#define UNITS_SPAN_SIZE 32
/* Writes a time in the largest unit that divides it, such as "14 days", and returns out. */
const char *units_name_span(uint64_t seconds, char out[UNITS_SPAN_SIZE]);

#endif
