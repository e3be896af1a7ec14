/* time_input: the times that people give to the history, which may have an offset from UTC. */
#ifndef BASE_TIME_INPUT_H
#define BASE_TIME_INPUT_H

#include "base/timefmt.h"

#define TIME_INPUT_FORMS   "2026-01-31, 2026-01-31T12:00:00Z or 2026-01-31T12:00:00+01:00"
#define TIME_INPUT_UTC_MAX 30 /* YYYY-MM-DDTHH:MM:SS.dddddddddZ */

/* Reads a UTC date, an RFC 3339 time, or a time with any offset that time_input_to_utc takes. */
bool time_input_parse(struct slice text, struct instant *out);
/* Rounds the time up to the milliseconds that observed_at has, and keeps it within their range. */
uint64_t time_input_observed_ms(struct instant time);
/* Rewrites a time that ends in an offset (+HH:MM, +HHMM or +HH), or that has a space for its T and
 * ends in Z, as UTC, with the same digits of a fraction. False for any other text, and if the
 * result is outside the years 1 to 9999. */
bool time_input_to_utc(struct slice text, char out[TIME_INPUT_UTC_MAX + 1]);

#endif
