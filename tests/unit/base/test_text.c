/* text: names, numbers, lists, query strings, URLs and UTF-8, at their limits. */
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

static void characters_are_counted_not_bytes(void **state)
{
    (void)state;
    assert_int_equal(text_count_chars(SLICE("aé€😀")), 4);
    assert_true(slice_eq(text_shorten_chars(SLICE("aé€😀"), 4), SLICE("aé€😀")));
    assert_true(slice_eq(text_shorten_chars(SLICE("aé€😀"), 3), SLICE("aé€")));
    assert_int_equal(text_shorten_chars(SLICE("é"), 0).len, 0);
}

static void pairs_split_at_the_first_equals_sign(void **state)
{
    struct slice rest = SLICE("&a=b=c&&d&e=&"), name, value;

    (void)state;
    assert_true(text_take_pair(&rest, &name, &value));
    assert_true(slice_eq(name, SLICE("a")) && slice_eq(value, SLICE("b=c")));
    assert_true(text_take_pair(&rest, &name, &value));
    assert_true(slice_eq(name, SLICE("d")) && value.ptr == NULL);
    assert_true(text_take_pair(&rest, &name, &value));
    assert_true(slice_eq(name, SLICE("e")) && value.ptr != NULL && value.len == 0);
    assert_false(text_take_pair(&rest, &name, &value));
}

static void broken_escapes_stay_and_are_reported(void **state)
{
    static const char *const broken[] = {"%", "%4", "%4g", "%g4", "100%"};
    char out[16];
    size_t len;

    (void)state;
    assert_true(text_percent_decode(SLICE("a+%2b%00%C3%A9"), out, &len));
    assert_true(slice_eq(slice_of(out, len), SLICE("a +\0é")));
    for (size_t i = 0; i < sizeof broken / sizeof *broken; i++) {
        assert_false(text_percent_decode(slice_cstr(broken[i]), out, &len));
        assert_true(slice_eq(slice_of(out, len), slice_cstr(broken[i])));
    }
}

static void the_rest_of_a_url_follows_its_authority(void **state)
{
    struct slice host = text_url_authority("https://[::1]:443/a?b://c");

    (void)state;
    assert_true(slice_eq(host, SLICE("[::1]:443")));
    assert_string_equal(host.ptr + host.len, "/a?b://c");
    assert_true(slice_eq(text_url_authority("http://a?b/"), SLICE("a")));
    assert_string_equal(text_url_authority("a/b").ptr, "");
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(names_have_only_the_allowed_characters),
        cmocka_unit_test(numbers_neither_overflow_nor_skip_characters),
        cmocka_unit_test(lists_keep_empty_items),
        cmocka_unit_test(shortening_keeps_whole_characters),
        cmocka_unit_test(characters_are_counted_not_bytes),
        cmocka_unit_test(pairs_split_at_the_first_equals_sign),
        cmocka_unit_test(broken_escapes_stay_and_are_reported),
        cmocka_unit_test(the_rest_of_a_url_follows_its_authority),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
