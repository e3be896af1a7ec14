/* An event's home: the values that ClickHouse computes, and what a change of the layout keeps. */
#include "tests/unit/store/store_kit.h"

#include "store/shard_layout.h"

static void homes_are_those_that_clickhouse_computes(void **state)
{
    /* jumpConsistentHash(n, 7) */
    static const unsigned expected[] = {0, 6, 6, 3, 1, 4, 5, 0, 4, 2, 6, 5, 1, 0, 5, 4, 2, 4, 4, 6};

    (void)state;
    for (uint64_t n = 0; n < sizeof expected / sizeof *expected; n++) {
        assert_int_equal(shard_home(&(struct shard_layout){.count = 7}, 1, n), expected[n] + 1);
    }
    assert_int_equal(shard_route(9, SLICE("abc"), 5 * 3600000 + 1), 0x352441c2u + 5);
    assert_int_equal(shard_route(9, SLICE(""), 5 * 3600000), 9 + 5);
}

static void a_new_shard_takes_its_share_of_later_events_and_changes_no_other_home(void **state)
{
    enum { EVENTS = 20000 };
    struct shard_layout layout = {.count = 1};

    (void)state;
    while (layout.count < SHARDS_MAX) {
        struct shard_layout grown = layout;
        int64_t first = 100 * layout.count;
        unsigned taken = 0;

        grown.first_event_id[grown.count++] = first;
        for (uint64_t route = 0; route < EVENTS; route++) {
            unsigned home = shard_home(&grown, first, route);

            assert_int_equal(shard_home(&grown, first - 1, route),
                             shard_home(&layout, first - 1, route));
            assert_true(home == grown.count || home == shard_home(&layout, first, route));
            taken += home == grown.count;
        }
        assert_in_range(taken * grown.count, EVENTS * 85 / 100, EVENTS * 115 / 100);
        layout = grown;
    }
}

static void only_shards_that_were_never_used_can_be_taken_away(void **state)
{
    static const char *const urls[] = {"http://a", "http://b", "http://c"};
    static const char *const swapped[] = {"http://b", "http://a"}, *const moved[] = {"x", "y"};
    struct shard_layout layout;
    struct kit k;

    (void)state;
    kit_start(&k);
    struct sqlite3 *db = k.s->db;
    assert_int_equal(shard_layout_update(db, urls, 3, 0, &k.e), 0);
    assert_int_equal(shard_layout_check(db, swapped, 1, &k.e), 0);
    assert_int_equal(shard_layout_use(db, 2, &k.e), 0);
    assert_int_equal(shard_layout_check(db, urls, 2, &k.e), 0);
    assert_int_equal(shard_layout_check(db, moved, 2, &k.e), 0);
    assert_int_equal(shard_layout_check(db, urls, 1, &k.e), ERR_USAGE);
    assert_non_null(strstr(k.e.text, "shard 2 (http://b) holds events"));
    assert_int_equal(shard_layout_check(db, swapped, 2, &k.e), ERR_USAGE);
    assert_non_null(strstr(k.e.text, "shard 2 (http://b) is at position 1"));
    assert_int_equal(shard_layout_update(db, urls, 2, 0, &k.e), 0);
    assert_int_equal(shard_layout_read(db, &layout, &k.e), 0);
    assert_int_equal(layout.count, 2);
    /* New URLs in the wrong order are not kept, so they can be corrected. */
    assert_int_equal(shard_layout_update(db, (const char *const[]){"y", "x"}, 2, 0, &k.e), 0);
    assert_int_equal(shard_layout_check(db, moved, 2, &k.e), 0);
    assert_int_equal(shard_layout_confirm(db, moved, 2, &k.e), 0);
    assert_int_equal(shard_layout_check(db, (const char *const[]){"y", "x"}, 2, &k.e), ERR_USAGE);
    kit_end(&k);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(homes_are_those_that_clickhouse_computes),
        cmocka_unit_test(a_new_shard_takes_its_share_of_later_events_and_changes_no_other_home),
        cmocka_unit_test(only_shards_that_were_never_used_can_be_taken_away),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
