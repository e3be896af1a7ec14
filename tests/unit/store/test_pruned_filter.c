/* The filter of pruned receipts: no false "no" across levels and reloads, and a stable hash. */
/* test-marks: costly no-tsan */
#include "tests/unit/store/store_kit.h"

#include "store/queue/pruned_filter.h"

static struct uuid numbered(uint64_t n)
{
    struct uuid uuid = {{0}};

    memcpy(uuid.byte + 8, &n, sizeof n);
    return uuid;
}

static uint64_t count_maybe(const struct pruned_filter *f, uint64_t from, uint64_t to)
{
    uint64_t count = 0;

    for (uint64_t n = from; n < to; n++) {
        struct uuid uuid = numbered(n);

        count += pruned_filter_maybe(f, 1, &uuid);
    }
    return count;
}

static void keys_survive_reloads_across_levels(void **state)
{
    static const uint64_t totals[] = {10, 690000, 710000, 710010};
    struct pruned_filter f = {0};
    struct kit k;
    uint64_t added = 0;

    (void)state;
    kit_start(&k);
    for (size_t i = 0; i < sizeof totals / sizeof *totals; i++) {
        int r = STORE_AGAIN;

        for (; added < totals[i]; added++) {
            struct uuid uuid = numbered(added);

            assert_int_equal(pruned_filter_add(&f, 1, &uuid, &k.e), 0);
        }
        assert_int_equal(db_exec(k.s->db, "BEGIN", &k.e), 0);
        for (int64_t block = 0; r == STORE_AGAIN;) {
            r = pruned_filter_save(&f, k.s->db, &block, &k.e);
        }
        assert_int_equal(r, 0);
        assert_int_equal(db_exec(k.s->db, "COMMIT", &k.e), 0);
        pruned_filter_free(&f);
        assert_int_equal(pruned_filter_load(&f, k.s->db, &k.e), 0);
        assert_int_equal(f.damaged_blocks, 0);
    }
    assert_int_equal(count_maybe(&f, 0, added), added);
    assert_in_range(count_maybe(&f, added, added + 1000000), 0, 100); /* 14 are expected */
    pruned_filter_free(&f);
    kit_end(&k);
}

static void the_hash_of_stored_filters_never_changes(void **state)
{
    const uint64_t seed[2] = {UINT64_C(0x123456789abcdef1), UINT64_C(0xfedcba9876543210)};
    struct uuid uuid = numbered(7);

    (void)state;
    assert_int_equal(receipt_hash(seed, 3, uuid.byte), UINT64_C(0xa2c8eabbc8553cec));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(keys_survive_reloads_across_levels),
        cmocka_unit_test(the_hash_of_stored_filters_never_changes),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
