/* {0} must clear padding and whole unions: GCC needs a flag for that, and Clang has none. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

union wide {
    char first;
    char whole[24];
};

struct padded {
    char small;
    uint64_t large;
};

[[gnu::noinline]] static void soil_stack(void)
{
    volatile unsigned char bytes[1024];

    for (size_t i = 0; i < sizeof bytes; i++) {
        bytes[i] = 0xff;
    }
}

[[gnu::noinline]] static void assert_cleared(void)
{
    static const unsigned char zeros[sizeof(union wide)];
    /* The attribute keeps the hardening flags from clearing them anyway. */
    __attribute__((uninitialized)) union wide wide = {0};
    __attribute__((uninitialized)) struct padded padded = {0, 0};

    assert_memory_equal(&wide, zeros, sizeof wide);
    assert_memory_equal(&padded, zeros, sizeof padded);
}

static void test_an_initializer_clears_every_byte(void **)
{
    soil_stack();
    assert_cleared();
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(test_an_initializer_clears_every_byte)};

    return cmocka_run_group_tests(tests, nullptr, nullptr);
}
