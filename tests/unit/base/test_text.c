/* text: names, numbers, lists and shortened UTF-8, at their limits. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "base/text.h"

static void names_have_only_the_allowed_characters(void **state)
{
    (void)state;
    assert_true(text_is_name(SLICE("azAZ09-"), 7, "-"));
    assert_false(text_is_name(SLICE("azAZ09-"), 6, "-"));
    assert_false(text_is_name(SLICE("a_"), 7, "-"));
    assert_false(text_is_name(SLICE("a\0"), 7, "-"));
    assert_false(text_is_name(SLICE("\xc3\xa4"), 7, "-"));
    assert_false(text_is_name((struct slice){0}, 7, "-"));
}

static void numbers_neither_overflow_nor_skip_characters(void **state)
{
    static const char *const bad[] = {"",   "-1", " 1",   "1 ",
                                      "1/", "1:", "\xb1", "18446744073709551616"};
    struct slice rest = SLICE("0123x");
    uint64_t n = 0;

    (void)state;
    assert_true(text_number(SLICE("18446744073709551615"), 20, &n));
    assert_false(text_number(SLICE("100"), 2, &n));
    for (size_t i = 0; i < sizeof bad / sizeof *bad; i++) {
        assert_false(text_number(slice_cstr(bad[i]), 20, &n));
    }
    assert_true(n == UINT64_MAX);
    assert_true(text_take_number(&rest, 3, &n) && n == 12);
    assert_true(text_take_number(&rest, 3, &n) && n == 3);
    assert_false(text_take_number(&rest, 3, &n));
    assert_true(n == 0 && slice_eq(rest, SLICE("x")));
}

static void lists_keep_empty_items(void **state)
{
    struct slice rest = SLICE("a,,b");

    (void)state;
    assert_true(slice_eq(text_take_until(&rest, ','), SLICE("a")));
    assert_int_equal(text_take_until(&rest, ',').len, 0);
    assert_true(slice_eq(text_take_until(&rest, ','), SLICE("b")));
    assert_int_equal(rest.len, 0);
    assert_int_equal(text_take_until(&(struct slice){0}, ',').len, 0);
}

static void shortening_keeps_whole_characters(void **state)
{
    static const size_t lengths[] = {0, 1, 1, 1, 4, 4};

    (void)state;
    for (size_t max = 0; max < sizeof lengths / sizeof *lengths; max++) {
        assert_int_equal(text_shorten(SLICE("a\xe2\x82\xac"), max).len, lengths[max]);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(names_have_only_the_allowed_characters),
        cmocka_unit_test(numbers_neither_overflow_nor_skip_characters),
        cmocka_unit_test(lists_keep_empty_items),
        cmocka_unit_test(shortening_keeps_whole_characters),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
