/* Which of an issuer's keys are used, for how long, and when they are fetched. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "auth/key_cache.h"
#include "base/base64.h"

#define DAY_MS 86400000

/* One RSA key "k" whose modulus has 256 bytes and begins with `top`. */
static struct jwks *key_set(int top, const char *members)
{
    char modulus[256];
    struct buf text = {0};
    struct jwks *set = NULL;
    struct err e = {0};

    memset(modulus, top, sizeof modulus);
    buf_printf(&text, "{\"keys\":[1,{\"kid\":\"k\",%s,\"n\":\"", members);
    base64_put(&text, slice_of(modulus, sizeof modulus), BASE64_URL);
    buf_put_cstr(&text, "\"}]}");
    assert_int_equal(jwks_parse(buf_slice(&text), &set, &e), 0);
    buf_free(&text);
    return set;
}

#define RSA_MEMBERS "\"kty\":\"RSA\",\"e\":\"AQAB\""

static size_t usable(int top, const char *members)
{
    struct jwks *set = key_set(top, members);
    size_t count = jwks_count(set);

    jwks_free(set);
    return count;
}

/* The token has no signature, so a key that is in use refuses it with ERR_UNAUTHORIZED. */
static int check(struct key_cache *cache, char key_id, uint64_t now_ms)
{
    struct jwt token = {.text = SLICE("a.b."), .algorithm = "RS256", .key_id = {key_id}};

    return key_cache_verify(cache, &token, now_ms, NULL);
}

static void test_unsuitable_keys_are_skipped(void **state)
{
    (void)state;
    assert_int_equal(usable(0x81, RSA_MEMBERS), 1);
    assert_int_equal(usable(0x7f, RSA_MEMBERS), 0); /* 2047 bits */
    assert_int_equal(usable(0x81, RSA_MEMBERS ",\"use\":\"enc\""), 0);
    assert_int_equal(usable(0x81, "\"kty\":\"RSA\",\"e\":\"AQ\""), 0);
    assert_int_equal(usable(0x81, "\"kty\":\"oct\",\"k\":\"AQAB\",\"e\":\"AQAB\""), 0);
}

static void test_keys_outlast_an_outage_by_a_day(void **state)
{
    struct key_cache cache = {0};

    (void)state;
    assert_int_equal(check(&cache, 'k', 0), ERR_ISSUER_UNAVAILABLE);
    key_cache_update(&cache, key_set(0x81, RSA_MEMBERS), 0);
    assert_int_equal(cache.due_ms, 600000);
    for (uint64_t now = cache.due_ms; now < DAY_MS; now = cache.due_ms) {
        key_cache_update(&cache, NULL, now);
        assert_int_equal(check(&cache, 'k', now), ERR_UNAUTHORIZED);
        assert_int_equal(check(&cache, 'x', now), ERR_ISSUER_UNAVAILABLE);
        assert_in_range(cache.due_ms - now, 1000, 30000);
    }
    assert_int_equal(check(&cache, 'k', DAY_MS), ERR_ISSUER_UNAVAILABLE);
    jwks_free(cache.keys);
}

static void test_unknown_key_ids_start_one_fetch_in_30_seconds(void **state)
{
    struct key_cache cache = {0};

    (void)state;
    key_cache_update(&cache, key_set(0x81, RSA_MEMBERS), 0);
    for (uint64_t now = 0; now < 100000; now += 500) {
        bool fetches = now % 30000 == 0;

        assert_int_equal(check(&cache, 'x', now),
                         fetches ? ERR_ISSUER_UNAVAILABLE : ERR_UNAUTHORIZED);
        assert_int_equal(cache.due_ms <= now, fetches);
        if (fetches) {
            key_cache_update(&cache, key_set(0x81, RSA_MEMBERS), now);
        }
    }
    jwks_free(cache.keys);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_unsuitable_keys_are_skipped),
        cmocka_unit_test(test_keys_outlast_an_outage_by_a_day),
        cmocka_unit_test(test_unknown_key_ids_start_one_fetch_in_30_seconds)};

    return cmocka_run_group_tests(tests, NULL, NULL);
}
