/* Base64: the RFC 4648 vectors, what each flag accepts, and output limits. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "base/base64.h"

static void expect_round_trip(const char *plain, const char *text, unsigned flags)
{
    struct buf out;

    buf_init(&out, strlen(text)); /* an exact limit is enough */
    base64_put(&out, slice_cstr(plain), flags);
    assert_true(slice_eq(buf_slice(&out), slice_cstr(text)));
    buf_free(&out);
    buf_init(&out, strlen(plain));
    assert_true(base64_put_decoded(&out, slice_cstr(text), flags | BASE64_ZERO_BITS));
    assert_true(slice_eq(buf_slice(&out), slice_cstr(plain)));
    buf_free(&out);
}

static void test_known_values(void **state)
{
    static const char *const rows[][3] = {
        {"", "", ""},
        {"f", "Zg==", "Zg"},
        {"fo", "Zm8=", "Zm8"},
        {"foo", "Zm9v", "Zm9v"},
        {"foob", "Zm9vYg==", "Zm9vYg"},
        {"fooba", "Zm9vYmE=", "Zm9vYmE"},
        {"foobar", "Zm9vYmFy", "Zm9vYmFy"},
        {"\xff\xfe\xfd", "//79", "__79"},
        {"\xfb", "+w==", "-w"},
    };
    (void)state;
    for (size_t i = 0; i < sizeof rows / sizeof *rows; i++) {
        expect_round_trip(rows[i][0], rows[i][1], BASE64_STANDARD_PADDED);
        expect_round_trip(rows[i][0], rows[i][2], BASE64_URL);
    }
}

static void test_strictness(void **state)
{
    static const unsigned modes[] = {BASE64_STANDARD_PADDED, BASE64_URL,
                                     BASE64_ANY_ALPHABET | BASE64_ZERO_BITS,
                                     BASE64_STANDARD | BASE64_LOOSE_END};
    static const struct {
        const char *text, *plain, *accepted; /* 'y' for each mode that accepts the text */
    } rows[] = {
        {"Zg==", "f", "yyyy"},    {"Zg", "f", "-yyy"},
        {"Zg=", "f", "---y"},     {"Zg===", "f", "---y"},
        {"Zh==", "f", "yy-y"},    {"Zm9=", "fo", "yy-y"},
        {"Z", "", "---y"},        {"Z===", "", "---y"},
        {"Zm9vY", "foo", "---y"}, {"=", "", "---y"},
        {"====", "", "---y"},     {"+w==", "\xfb", "y-yy"},
        {"-w==", "\xfb", "-yy-"}, {"/_79", "\xff\xfe\xfd", "--y-"},
        {"Zg==Zg==", "", "----"}, {"Zm9v\n", "", "----"},
        {"Z g=", "", "----"},     {"Zm\xc3\xbc", "", "----"},
    };
    (void)state;
    for (size_t i = 0; i < sizeof rows / sizeof *rows; i++) {
        for (size_t m = 0; m < sizeof modes / sizeof *modes; m++) {
            char out[8];
            size_t len = 0;
            bool ok = base64_decode(slice_cstr(rows[i].text), modes[m], out, sizeof out, &len);
            if (ok != (rows[i].accepted[m] == 'y')) {
                fail_msg("\"%s\" in mode %zu", rows[i].text, m);
            }
            assert_true(slice_eq(slice_of(out, len), slice_cstr(ok ? rows[i].plain : "")));
        }
    }
}

static void test_output_limits(void **state)
{
    char bytes[] = "....";
    size_t len = 0;
    struct buf out;

    (void)state;
    assert_false(base64_decode(SLICE("Zm9v"), BASE64_STANDARD, bytes, 2, &len));
    assert_string_equal(bytes, "....");
    assert_true(base64_decode(SLICE("Zm9v"), BASE64_STANDARD, bytes, 3, &len));
    assert_string_equal(bytes, "foo.");
    buf_init(&out, 2);
    assert_false(base64_put_decoded(&out, SLICE("Zm9v"), BASE64_STANDARD));
    buf_clear(&out);
    base64_put(&out, SLICE("f"), BASE64_STANDARD_PADDED);
    assert_true(out.failed);
    buf_free(&out);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_known_values),
        cmocka_unit_test(test_strictness),
        cmocka_unit_test(test_output_limits),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
