/* libdeflate takes the usual gzip bodies, and none that zlib refuses. */
#include "tests/lib/gzip_compare.h"
#include "tests/unit/events/ingest/decode_kit.h"

static unsigned seed;

static size_t below(size_t bound)
{
    return (size_t)rand_r(&seed) % bound;
}

static struct slice gzipped_properties(size_t count)
{
    struct buf text = {0};

    for (size_t i = 0; i < count; i++) {
        buf_printf(&text, "\"$property_%zu\":\"%0*zx\",", below(50), (int)below(40),
                   below(1u << 30));
    }
    struct slice body = pack(buf_slice(&text), GZIP);
    buf_free(&text);
    return body;
}

static void usual_bodies_take_the_fast_path_up_to_the_limit(void **state)
{
    (void)state;
    for (size_t count = 40; count < 1000; count += 40) {
        struct slice body = gzipped_properties(count);

        assert_int_equal(gzip_compare(body, decode_claimed_bytes(body)), GZIP_BY_LIBDEFLATE);
        assert_int_equal(gzip_compare(body, decode_claimed_bytes(body) - 1), GZIP_REFUSED);
        drop(body);
    }
}

static void further_members_and_header_checksums_are_left_to_zlib(void **state)
{
    struct slice member = gzipped_properties(60);
    struct buf body = {0};

    (void)state;
    buf_put_slice(&body, member);
    buf_put_slice(&body, member);
    assert_int_equal(gzip_compare(buf_slice(&body), MIB), GZIP_BY_ZLIB);
    buf_clear(&body);
    buf_put_slice(&body, SLICE("\x1f\x8b\x08\x02\0\0\0\0\0\3"
                               "no"));
    buf_put_slice(&body, slice_from(member, 10));
    assert_int_equal(gzip_compare(buf_slice(&body), MIB), GZIP_REFUSED);
    buf_free(&body);
    drop(member);
}

static void damaged_bodies_get_the_result_of_zlib(void **state)
{
    unsigned outcomes[GZIP_OUTCOMES] = {0};
    struct buf body = {0};

    (void)state;
    for (int sample = 0; sample < 100; sample++) {
        struct slice original = gzipped_properties(1 + below(sample % 2 == 0 ? 6 : 60));

        for (int round = 0; round < 200; round++) {
            size_t span = round % 2 == 0 && original.len > 70 ? 70 : original.len; /* the codes */

            buf_clear(&body);
            buf_put_slice(&body, original);
            for (size_t flips = 1 + below(3); flips > 0; flips--) {
                ((uint8_t *)body.ptr)[below(span)] ^= (uint8_t)(1u << below(8));
            }
            body.len -= round % 16 == 0 ? below(body.len) : 0;
            (void)gzip_compare(buf_slice(&body), GZIP_COMPARE_BYTES);
            if (gzip_fit_trailer(&body)) {
                outcomes[gzip_compare(buf_slice(&body), GZIP_COMPARE_BYTES)]++;
            }
        }
        drop(original);
    }
    for (int outcome = 0; outcome < GZIP_OUTCOMES; outcome++) {
        assert_true(outcomes[outcome] > 0);
    }
    buf_free(&body);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(usual_bodies_take_the_fast_path_up_to_the_limit),
        cmocka_unit_test(further_members_and_header_checksums_are_left_to_zlib),
        cmocka_unit_test(damaged_bodies_get_the_result_of_zlib),
    };
    const char *given = getenv("SEED");

    seed = given != NULL ? (unsigned)strtoul(given, NULL, 10) : 1;
    printf("SEED=%u\n", seed);
    return cmocka_run_group_tests(tests, NULL, NULL);
}
