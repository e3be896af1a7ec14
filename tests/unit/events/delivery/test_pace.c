/* The delays that the manual states for inserts into the embedded engine. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "events/delivery/pace.h"

#define SECOND UINT64_C(1000000000)
#define NOW    (1000 * SECOND)

static uint64_t seconds_after(struct pace_intervals intervals, unsigned inserts, uint64_t last_rows)
{
    struct pace pace = {0};

    for (unsigned i = 1; i <= inserts; i++) {
        pace_count(&pace, intervals, i == inserts ? last_rows : 1, NOW);
    }
    uint64_t next_ns = pace_next_ns(&pace, intervals);
    return next_ns > NOW ? (next_ns - NOW) / SECOND : 0;
}

static void the_last_insert_decides_the_delay(void **state)
{
    (void)state;
    assert_int_equal(seconds_after(PACE_EVENTS, 9, 1), 0);
    for (unsigned inserts = 10; inserts <= 1000; inserts *= 10) {
        assert_int_equal(seconds_after(PACE_EVENTS, inserts, 100), 30);
        assert_int_equal(seconds_after(PACE_EVENTS, inserts, 101), 8);
        assert_int_equal(seconds_after(PACE_PERSONS, inserts, 100), 60);
        assert_int_equal(seconds_after(PACE_PERSONS, inserts, 101), 30);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(the_last_insert_decides_the_delay)};

    return cmocka_run_group_tests(tests, NULL, NULL);
}
