/* test_budget: the engine's shares on machines of every size. */
#include <setjmp.h>
#include <stdarg.h>
#include <string.h>

#include <cmocka.h>

#include "events/engine/budget.h"

#define MIB (UINT64_C(1) << 20)

static void test_the_defaults_in_the_manual(void **state)
{
    static const struct {
        uint64_t mib, cores, engine_mib, query_mib, threads, queries;
    } cases[] = {
        {2048, 2, 1536, 384, 2, 2},      {4096, 2, 2048, 512, 2, 2},  {8192, 4, 4096, 768, 4, 4},
        {32768, 16, 16384, 3072, 16, 4}, {2048, 64, 1536, 384, 2, 2}, {0, 0, 1536, 384, 1, 2},
    };

    (void)state;
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
        const struct machine machine = {cases[i].mib * MIB, cases[i].cores};
        struct budget b = {0};

        assert_int_equal(budget_fit(&b, machine, &(struct err){0}), 0);
        assert_int_equal(b.memory_bytes, cases[i].engine_mib * MIB);
        assert_int_equal(b.query_bytes, cases[i].query_mib * MIB);
        assert_int_equal(b.threads, cases[i].threads);
        assert_int_equal(b.queries, cases[i].queries);
    }
}

static void test_queries_always_leave_memory_for_inserts(void **state)
{
    (void)state;
    for (uint64_t engine = 1024 * MIB; engine < 300000 * MIB; engine += engine / 7) {
        for (uint64_t query = 0; query <= engine; query += engine / 23) {
            struct budget b = {.memory_bytes = engine, .query_bytes = query, .threads = 5};
            struct err e = {0};

            if (budget_fit(&b, (struct machine){2048 * MIB, 2}, &e) != 0) {
                assert_true(query > engine / 2);
                assert_non_null(strstr(e.text, "engine_memory_bytes"));
                continue;
            }
            assert_true(b.queries * b.query_bytes + 512 * MIB <= engine);
            assert_true(b.queries * b.query_bytes + engine / 4 <= engine);
            assert_in_range(b.project_queries, 1, b.queries);
            assert_int_equal(b.threads, 5);
        }
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_the_defaults_in_the_manual),
        cmocka_unit_test(test_queries_always_leave_memory_for_inserts),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
