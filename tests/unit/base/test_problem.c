/* The list of problems: one entry for each kind and subject, and what a full list keeps. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>

#include <cmocka.h>

#include "base/metrics.h"
#include "base/problem.h"

static const struct problem_kind minor = {"minor", "Minor", "Wait.", false};
static const struct problem_kind loss = {"loss", "Loss", "Restore.", true};
static struct problem list[PROBLEMS_MAX];

static void raising_again_updates_the_entry(void **state)
{
    (void)state;
    problem_raise(&loss, "shop", "%d events", 1);
    problem_raise(&loss, "blog", "%d events", 2);
    problem_raise(&loss, "shop", "%d events", 3);
    assert_int_equal(problem_list(list), 2);
    assert_string_equal(list[0].detail, "3 events");
    problem_clear(&loss, "shop");
    assert_int_equal(problem_list(list), 1);
    assert_string_equal(list[0].subject, "blog");
    problem_clear(&loss, NULL);
    assert_int_equal(metric_get(METRIC_PROBLEMS), 0);
}

static void minor_problems_cannot_hide_a_critical_one(void **state)
{
    (void)state;
    for (int i = 0; i < 2 * PROBLEMS_MAX; i++) {
        char subject[16];
        (void)snprintf(subject, sizeof subject, "p%d", i);
        problem_raise(&minor, subject, "slow");
    }
    problem_raise(&loss, "shop", "gone");
    problem_raise(&loss, "blog", "gone");
    assert_int_equal(problem_list(list), PROBLEMS_MAX);
    assert_int_equal(metric_get(METRIC_PROBLEMS_CRITICAL), 2);
    assert_string_equal(list[PROBLEMS_MAX - 1].kind->code, "problems_left_out");
    assert_string_equal(list[PROBLEMS_MAX - 1].detail, "67 more problems are not shown");
    problem_clear(&minor, NULL);
    assert_int_equal(problem_list(list), 2);
    problem_clear(&loss, NULL);
}

static void a_sweep_clears_what_it_did_not_find_even_beyond_the_list(void **state)
{
    (void)state;
    for (int i = 0; i < 2 * PROBLEMS_MAX; i++) {
        char subject[16];
        (void)snprintf(subject, sizeof subject, "p%d", i);
        problem_raise(&minor, subject, "slow");
    }
    uint64_t sweep = problem_sweep_begin();
    problem_raise(&minor, "p100", "slow");
    problem_sweep_end(sweep, &minor);
    assert_int_equal(problem_list(list), 1);
    assert_string_equal(list[0].subject, "p100");
    problem_clear(&minor, NULL);
}

static void raising_again_postpones_the_expiry(void **state)
{
    (void)state;
    problem_raise(&loss, "shop", "gone");
    problem_raise_until(&minor, "shop", "slow", 10);
    problem_raise_until(&minor, "shop", "slow", 20);
    problem_expire(19);
    assert_int_equal(problem_list(list), 2);
    problem_expire(20);
    assert_int_equal(problem_list(list), 1);
    assert_ptr_equal(list[0].kind, &loss);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(raising_again_updates_the_entry),
        cmocka_unit_test(minor_problems_cannot_hide_a_critical_one),
        cmocka_unit_test(a_sweep_clears_what_it_did_not_find_even_beyond_the_list),
        cmocka_unit_test(raising_again_postpones_the_expiry),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
