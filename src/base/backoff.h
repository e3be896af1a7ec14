/* backoff: exponential pauses between retries. */
#ifndef BASE_BACKOFF_H
#define BASE_BACKOFF_H

#include <stdint.h>

/* The pause after the given number of failures in a row: min_ms, doubling up to max_ms. */
static inline uint64_t backoff_ms(uint64_t failures, uint64_t min_ms, uint64_t max_ms)
{
    uint64_t ms = min_ms;

    for (uint64_t i = 1; i < failures && ms > 0 && ms < max_ms; i++) {
        ms *= 2;
    }
    return ms < max_ms ? ms : max_ms;
}

#endif
