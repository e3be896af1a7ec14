/* The limit of a unit test's waits, as in tests/blackbox/support/waiting.py. */
#ifndef TESTS_LIB_HANG_H
#define TESTS_LIB_HANG_H

#include <stdlib.h>

static inline unsigned hang_ms(void)
{
    const char *seconds = getenv("HANG_SECONDS");

    return 1000 * (unsigned)strtoul(seconds != NULL ? seconds : "600", NULL, 10);
}

#endif
