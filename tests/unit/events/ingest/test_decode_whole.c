/* libdeflate takes the usual gzip bodies, and leaves the others to zlib. */
#include "events/ingest/decode_internal.h"
#include "tests/unit/events/ingest/decode_kit.h"

static unsigned seed;

static size_t below(size_t bound)
{
    return (size_t)rand_r(&seed) % bound;
}

static struct slice properties(size_t count)
{
    struct buf text = {0};

    for (size_t i = 0; i < count; i++) {
        buf_printf(&text, "\"$property_%zu\":\"%0*zx\",", below(50), (int)below(40),
                   below(1u << 30));
    }
    return buf_slice(&text);
}

/* Fails the test if the body is taken for anything but `text`. */
static bool is_taken(struct slice body, uint64_t bytes_max, struct slice text)
{
    struct buf out = {0};
    int r = decode_gzip_whole(body, bytes_max, &out, NULL);

    if (r == 0) {
        assert_true(slice_eq(buf_slice(&out), text));
        assert_true(out.cap <= bytes_max);
    } else {
        assert_int_equal(r, DECODE_DECLINED);
        assert_int_equal(out.cap, 0);
    }
    buf_free(&out);
    return r == 0;
}

static void usual_bodies_take_the_fast_path_up_to_the_limit(void **state)
{
    (void)state;
    for (size_t count = 1; count < 20000; count *= 2) {
        struct slice text = properties(count), body = pack(text, GZIP);

        assert_true(is_taken(body, text.len, text));
        assert_false(is_taken(body, text.len - 1, text));
        drop(body);
        drop(text);
    }
}

static void further_members_and_header_checksums_are_left_to_zlib(void **state)
{
    struct slice text = properties(60), member = pack(text, GZIP);
    struct buf body = {0};

    (void)state;
    buf_put_slice(&body, member);
    buf_put_slice(&body, member);
    assert_false(is_taken(buf_slice(&body), MIB, text));
    buf_clear(&body);
    buf_put_slice(&body, SLICE("\x1f\x8b\x08\x02\0\0\0\0\0\3"
                               "no"));
    buf_put_slice(&body, slice_from(member, 10));
    assert_false(is_taken(buf_slice(&body), MIB, text));
    buf_free(&body);
    drop(member);
    drop(text);
}

static void damage_never_changes_the_text(void **state)
{
    unsigned taken = 0, declined = 0;
    struct buf body = {0};

    (void)state;
    for (int sample = 0; sample < 100; sample++) {
        struct slice text = properties(1 + below(sample % 2 == 0 ? 6 : 60));
        struct slice original = pack(text, GZIP);

        for (int round = 0; round < 200; round++) {
            size_t span = round % 2 == 0 && original.len > 70 ? 70 : original.len; /* the codes */

            buf_clear(&body);
            buf_put_slice(&body, original);
            for (size_t flips = 1 + below(3); flips > 0; flips--) {
                ((uint8_t *)body.ptr)[below(span)] ^= (uint8_t)(1u << below(8));
            }
            body.len -= round % 16 == 0 ? below(body.len) : 0;
            if (is_taken(buf_slice(&body), MIB, text)) {
                taken++;
            } else {
                declined++;
            }
        }
        drop(original);
        drop(text);
    }
    assert_true(taken > 0);
    assert_true(declined > 0);
    buf_free(&body);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(usual_bodies_take_the_fast_path_up_to_the_limit),
        cmocka_unit_test(further_members_and_header_checksums_are_left_to_zlib),
        cmocka_unit_test(damage_never_changes_the_text),
    };
    const char *given = getenv("SEED");

    seed = given != NULL ? (unsigned)strtoul(given, NULL, 10) : 1;
    printf("SEED=%u\n", seed);
    return cmocka_run_group_tests(tests, NULL, NULL);
}
