/* test_working_list: how long a working set, and the refusal of one, stay listed. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "events/table/sessions/working_list.h"
#include "os/os.h"

constexpr uint64_t MINUTE_NS = 60 * NS_PER_S;
static uint64_t now_ns = MINUTE_NS;

static uint64_t fake_clock(void)
{
    return now_ns;
}

static struct working_set finished(uint64_t number, enum working_phase phase)
{
    struct working_set set = {.project = "shop", .until_s = 1, .source.number = number, .bytes = 1};

    working_list_add(&set);
    set.phase = phase;
    assert_true(working_list_finish(&set, 100));
    return set;
}

static void test_a_set_is_dropped_an_hour_after_its_last_report(void **)
{
    const struct working_set set = finished(1, SET_READY);

    now_ns += 59 * MINUTE_NS;
    assert_int_equal(working_list_find(&set).source.number, 1);
    now_ns += 59 * MINUTE_NS;
    assert_false(working_list_take_untidy());
    assert_true(working_list_has(1));
    now_ns += MINUTE_NS;
    assert_true(working_list_take_untidy());
    assert_false(working_list_has(1));
    assert_false(working_list_take_untidy()); /* an idle server has nothing more to do */
}

static void test_a_refused_period_is_tried_again_after_ten_minutes(void **)
{
    const struct working_set set = finished(2, SET_REFUSED);

    now_ns += 9 * MINUTE_NS;
    assert_true(working_list_refuses(&set));
    now_ns += MINUTE_NS;
    assert_false(working_list_refuses(&set));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_a_set_is_dropped_an_hour_after_its_last_report),
        cmocka_unit_test(test_a_refused_period_is_tried_again_after_ten_minutes),
    };
    struct os_table table = os_real;

    table.clock_mono_ns = fake_clock;
    os_install(&table);
    return cmocka_run_group_tests(tests, nullptr, nullptr);
}
