/* Isolation of rejected rows, on a real store with a scripted destination. */
/* test-marks: integration */
#include "store/queue/quarantine.h"
#include "tests/unit/events/delivery/runner_kit.h"

#define CONSTRAINT   469
#define PARSE        27
#define UNCLASSIFIED 6

/* The script: by event id, the code with which a row is rejected. */
static struct {
    int code[IDS_MAX];
    unsigned failed_alone[IDS_MAX];
    unsigned delay_us;
    unsigned seed;  /* not 0: some responses are lost */
    bool alternate; /* the code changes with every insert */
} script;

static void play(struct kit *t, struct slice body, size_t count, struct sink_result *r)
{
    struct slice rest = body;
    int64_t project;
    int64_t id = 0;
    int code = 0;
    while (code == 0 && kit_line(&rest, &project, &id)) {
        code = script.code[id];
    }
    usleep(script.delay_us);
    if (script.seed != 0 && rand_r(&script.seed) % 12 == 0) {
        if (code == 0) {
            kit_take(t, body);
        }
        *r = (struct sink_result){.verdict = SINK_UNKNOWN, .text = "no response"};
    } else if (code != 0) {
        script.failed_alone[id] += count == 1;
        *r = (struct sink_result){.verdict = code == UNCLASSIFIED ? SINK_RETRY : SINK_REJECTED,
                                  .unclassified = code == UNCLASSIFIED,
                                  .code = script.alternate && t->sends % 2 == 0 ? 321 : code,
                                  .ambiguous = code == PARSE,
                                  .text = "rejected"};
    }
}

static int setup(void **state)
{
    memset(&script, 0, sizeof script);
    *state = kit_start(4);
    kit_play(*state, play);
    return 0;
}

static int teardown(void **state)
{
    kit_end(*state);
    return 0;
}

static struct store_status status(struct kit *t)
{
    struct store_status st;
    kit_on_loop(t, kit_read_status, &st);
    return st;
}

static bool has_error(struct kit *t, int project)
{
    char text[200];
    sink_project_error(t->sink, t->project[project], text);
    return text[0] != '\0';
}

static void put_bad(struct kit *t, int project, int count, int code)
{
    int64_t first = kit_put(t, project, (size_t)count);
    for (int i = 0; i < count; i++) {
        script.code[first + i] = code;
    }
}

static bool check_entry(void *ctx, const struct quarantine_entry *entry)
{
    ++*(uint64_t *)ctx;
    assert_int_equal(entry->code, script.code[entry->event_id]);
    assert_true(script.failed_alone[entry->event_id] >= 2);
    return true;
}

/* Waits until exactly the bad rows are quarantined and all others delivered; stops the sink. */
static void expect_settled(struct kit *t)
{
    struct store_reader *reader;
    struct err e = {0};
    uint64_t bad = 0;
    uint64_t listed = 0;
    for (unsigned id = 1; id <= t->uuid; id++) {
        bad += script.code[id] != 0;
    }
    KIT_WAIT(kit_pending(t) == bad && status(t).quarantined == bad);
    kit_end_sink(t);
    assert_int_equal(t->rows_taken, t->uuid - bad);
    assert_int_equal(store_reader_open(t->dir, &reader, &e), 0);
    for (int i = 0; i < 4; i++) {
        assert_int_equal(quarantine_list(reader, t->project[i], 0, check_entry, &listed, &e), 0);
    }
    store_reader_close(reader);
    assert_int_equal(listed, bad);
}

static void test_a_large_batch_is_finished_over_several_cycles(void **state)
{
    struct kit *t = *state;
    struct sink_options options = kit_options;
    options.batch_events_max = 10000;
    options.batch_bytes_soft = 16u << 20;
    (void)kit_put(t, 0, 10000);
    for (int id = 1; id <= 10000; id += 1111) {
        script.code[id] = CONSTRAINT;
    }
    kit_run_sink(t, options);
    expect_settled(t);
    assert_int_equal(t->seen[0].count, 10000);
    assert_true(t->sends < 300);
    for (int id = 1; id <= 10000; id++) {
        assert_int_equal(t->taken[id], script.code[id] == 0);
    }
    /* After a restart, only the new event is sent. */
    unsigned sends = t->sends;
    (void)kit_put(t, 0, 1);
    kit_run_sink(t, options);
    expect_settled(t);
    assert_int_equal(t->sends, sends + 1);
}

static void test_changing_codes_use_32_attempts_and_quarantine_nothing(void **state)
{
    struct kit *t = *state;
    struct sink_options options = kit_options;
    options.backoff_min_ms = options.backoff_max_ms = 60000;
    put_bad(t, 0, 1, CONSTRAINT);
    script.alternate = true;
    kit_run_sink(t, options);
    KIT_WAIT(has_error(t, 0));
    kit_end_sink(t);
    assert_int_equal(t->sends, 32);
    assert_int_equal(status(t).quarantined, 0);
}

static void test_a_destination_slower_than_the_deadline_still_makes_progress(void **state)
{
    struct kit *t = *state;
    struct sink_options options = kit_options;
    options.isolation_ms = 10;
    options.backoff_min_ms = options.backoff_max_ms = 1;
    script.delay_us = 11000;
    put_bad(t, 0, 8, CONSTRAINT);
    kit_run_sink(t, options);
    expect_settled(t);
    assert_true(t->sends > 8 * 3); /* one search without a deadline takes 23 inserts */
}

static void test_a_parse_error_counts_only_once_another_row_passes(void **state)
{
    struct kit *t = *state;
    put_bad(t, 0, 2, PARSE);
    kit_run_sink(t, kit_options);
    KIT_WAIT(kit_sends(t) >= 12);
    assert_int_equal(status(t).quarantined, 0);
    assert_true(has_error(t, 0));
    assert_false(has_error(t, 1));
    (void)kit_put(t, 1, 1);
    expect_settled(t);
}

static void test_a_flood_of_bad_rows_does_not_hold_up_other_projects(void **state)
{
    struct kit *t = *state;
    unsigned last_delivery = 0;
    put_bad(t, 1, 150, CONSTRAINT);
    (void)kit_put(t, 0, 1500);
    (void)kit_put(t, 2, 1500);
    kit_run_sink(t, kit_options);
    KIT_WAIT(kit_pending(t) == 150);
    assert_string_equal(kit_status(t).error, "");
    expect_settled(t);
    for (unsigned i = 0; i < t->sends; i++) {
        last_delivery = t->seen[i].verdict == SINK_DELIVERED ? i : last_delivery;
    }
    assert_true(last_delivery < t->sends / 2);
}

static bool names_an_event(struct kit *t, int project)
{
    char text[200];
    sink_project_error(t->sink, t->project[project], text);
    return strstr(text, "fails alone") != NULL;
}

static void test_unclassified_rows_are_passed_over_and_retried(void **state)
{
    struct kit *t = *state;
    put_bad(t, 0, 1, UNCLASSIFIED);
    (void)kit_put(t, 0, 20);
    put_bad(t, 0, 150, UNCLASSIFIED);
    (void)kit_put(t, 0, 30);
    (void)kit_put(t, 1, 30);
    kit_run_sink(t, kit_options);
    KIT_WAIT(kit_pending(t) == 151 && names_an_event(t, 0));
    (void)kit_put(t, 0, 5);
    KIT_WAIT(kit_pending(t) == 151);
    assert_false(has_error(t, 1));
    assert_int_equal(status(t).quarantined, 0);
    kit_play(t, NULL);
    KIT_WAIT(kit_pending(t) == 0 && !has_error(t, 0));
}

static void test_an_unclassified_outage_blames_no_row(void **state)
{
    struct kit *t = *state;
    put_bad(t, 0, 5, UNCLASSIFIED);
    put_bad(t, 1, 5, UNCLASSIFIED);
    kit_run_sink(t, kit_options);
    KIT_WAIT(kit_sends(t) >= 60);
    assert_false(names_an_event(t, 0) || names_an_event(t, 1) || kit_status(t).connected);
    assert_int_equal(status(t).quarantined, 0);
    kit_play(t, NULL);
    KIT_WAIT(kit_pending(t) == 0);
}

static void test_random_rejections_lost_responses_and_restarts(void **state)
{
    struct kit *t = *state;
    struct sink_options options = kit_options;
    options.backoff_min_ms = options.backoff_max_ms = 1;
    for (unsigned seed = 1; seed <= 6; seed++) {
        print_message("seed %u\n", seed);
        script.seed = seed;
        for (int i = 0; i < 6; i++) {
            int count = 1 + rand_r(&script.seed) % 100;
            int64_t first = kit_put(t, rand_r(&script.seed) % 4, (size_t)count);
            script.code[first + rand_r(&script.seed) % count] = i % 2 == 0 ? CONSTRAINT : 321;
        }
        options.batch_events_max = 8u << seed;
        unsigned restart_at = t->sends + 2 * seed;
        kit_run_sink(t, options);
        KIT_WAIT(kit_sends(t) >= restart_at);
        kit_end_sink(t);
        kit_run_sink(t, options);
        expect_settled(t);
    }
}

int main(void)
{
#define T(name) cmocka_unit_test_setup_teardown(name, setup, teardown)
    const struct CMUnitTest tests[] = {
        T(test_a_large_batch_is_finished_over_several_cycles),
        T(test_changing_codes_use_32_attempts_and_quarantine_nothing),
        T(test_a_destination_slower_than_the_deadline_still_makes_progress),
        T(test_a_parse_error_counts_only_once_another_row_passes),
        T(test_a_flood_of_bad_rows_does_not_hold_up_other_projects),
        T(test_unclassified_rows_are_passed_over_and_retried),
        T(test_an_unclassified_outage_blames_no_row),
        T(test_random_rejections_lost_responses_and_restarts)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
