/* A damaged list of adopted tables must not adopt a table that the server has left. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "events/clickhouse/adoption.h"

static void a_table_that_was_left_counts_only_with_the_same_requests(void **state)
{
    struct adopted_keys keys = {0};

    (void)state;
    adopted_parse(&keys, " a:0 b:17\n");
    assert_true(adopted_has(&keys, 0xa, 1));
    assert_true(adopted_has(&keys, 0xb, 0x17));
    assert_false(adopted_has(&keys, 0xb, 1));
}

static void damage_ends_the_list(void **state)
{
    static const char *const lists[] = {" a:0 b", " a:0 b:", " a:0 b:\n", " a:0 b:z7\n",
                                        " a:0 b:0z\n"};

    (void)state;
    for (size_t i = 0; i < sizeof lists / sizeof *lists; i++) {
        struct adopted_keys keys = {0};

        adopted_parse(&keys, lists[i]);
        assert_true(adopted_has(&keys, 0xa, 1));
        assert_false(adopted_has(&keys, 0xb, 1));
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_table_that_was_left_counts_only_with_the_same_requests),
        cmocka_unit_test(damage_ends_the_list),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
