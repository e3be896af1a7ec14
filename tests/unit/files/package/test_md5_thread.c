/* The threaded MD5 of package builds equals the plain one, however the input is split. */
#include "base/md5_thread.h"
#include "tests/unit/files/upload/upload_kit.h"

static void test_any_split_gives_the_same_digest(void **state)
{
    static const size_t steps[] = {4099, 1 << 20, (1 << 20) + 1, 9 << 20};
    const size_t size = (9 << 20) + 7;
    unsigned char *bytes = malloc(size);
    uint8_t want[MD5_LEN], got[MD5_LEN];
    struct md5 md5;
    (void)state;
    assert_non_null(bytes);
    kit_fill(bytes, size, 1);
    md5_start(&md5);
    md5_add(&md5, bytes, size);
    md5_end(&md5, want);
    for (size_t i = 0; i < 2 * sizeof steps / sizeof *steps; i++) {
        struct md5_thread thread;
        size_t step = steps[i / 2];
        md5_start(&md5);
        md5_thread_start(&thread, &md5, i % 2 == 0 ? size : 0);
        for (size_t at = 0; at < size; at += step) {
            md5_thread_add(&thread, bytes + at, size - at < step ? size - at : step);
        }
        md5_thread_join(&thread);
        md5_end(&md5, got);
        assert_memory_equal(got, want, MD5_LEN);
    }
    free(bytes);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(test_any_split_gives_the_same_digest)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
