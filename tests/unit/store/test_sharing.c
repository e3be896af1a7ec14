/* When browsers' requests wait to share a commit, played on a simulated clock. */
#include "os/os.h"
#include "tests/unit/store/store_kit.h"

#define COMMIT_NS   (NS_PER_MS / 2)
#define WAIT_NS     (SHARING_WAIT_MS * NS_PER_MS)
#define SENDERS_MAX 64u
#define NEVER       UINT64_MAX

struct sender {
    struct store_job job; /* first */
    uint64_t due_ns;      /* of its next request; NEVER while one is open */
};

static struct world {
    struct kit kit;
    uint64_t now_ns, random;
    struct sender sender[SENDERS_MAX];
    unsigned senders, open;
    uint64_t pause_ns_max; /* between a response and that sender's next request */
    unsigned requests, commits;
    uint64_t committed_ns;
} world;

static uint64_t simulated_clock(void)
{
    return world.now_ns;
}

static int run_nothing(struct store_job *job, struct store *s, struct err *e)
{
    (void)job;
    (void)s;
    (void)e;
    return 0;
}

static void ignore(struct store_job *job, int code, const struct err *e)
{
    (void)job;
    (void)e;
    assert_int_equal(code, 0);
}

/* The next request follows the response, and so the end of the commit. */
static void respond(struct store_job *job, int code, const struct err *e)
{
    ignore(job, code, e);
    ((struct sender *)job)->due_ns =
        world.now_ns + COMMIT_NS + 1 + kit_random(&world.random) % world.pause_ns_max;
    world.open--;
    world.requests++;
}

static void submit_arrivals(void)
{
    for (struct sender *s = world.sender; s < world.sender + world.senders; s++) {
        if (s->due_ns <= world.now_ns) {
            s->job = (struct store_job){.run = run_nothing, .done = respond, .patient = true};
            s->due_ns = NEVER;
            world.open++;
            store_submit(world.kit.s, &s->job);
        }
    }
}

static void commit(void)
{
    assert_false(store_turn(world.kit.s));
    world.now_ns += COMMIT_NS;
    if (sharing_needs_arrivals(world.kit.s)) {
        submit_arrivals();
    }
    sharing_count(world.kit.s);
    assert_false(sharing_needs_arrivals(world.kit.s));
    world.committed_ns = world.now_ns;
    world.commits++;
}

/* One iteration of the event loop. Returns true if it waited although every sender was waiting. */
static bool iterate(void)
{
    submit_arrivals();
    uint64_t wait_ns = sharing_wait_ms(world.kit.s) * NS_PER_MS;
    if (wait_ns == 0 && world.open != 0) {
        commit();
        return false;
    }
    uint64_t until_ns = wait_ns != 0 ? world.now_ns + wait_ns : NEVER;
    assert_true(wait_ns == 0 || until_ns <= world.committed_ns + WAIT_NS);
    for (unsigned i = 0; i < world.senders; i++) {
        if (world.sender[i].due_ns < until_ns) {
            until_ns = world.sender[i].due_ns;
        }
    }
    world.now_ns = until_ns;
    return world.open == world.senders;
}

/* Returns the number of waits that nobody could have ended. The open requests end first. */
static unsigned play(unsigned senders, uint64_t pause_ns_max, unsigned requests)
{
    unsigned in_vain = 0;

    world.senders = 0;
    if (world.open != 0) {
        commit();
    }
    world.senders = senders;
    world.pause_ns_max = pause_ns_max;
    world.requests = world.commits = 0;
    for (unsigned i = 0; i < senders; i++) {
        world.sender[i].due_ns = world.now_ns + 1 + kit_random(&world.random) % pause_ns_max;
    }
    while (world.requests < requests) {
        in_vain += iterate();
    }
    return in_vain;
}

static int begin(void **state)
{
    (void)state;
    world = (struct world){.now_ns = NS_PER_S, .random = kit_seed()};
    kit_start(&world.kit);
    return 0;
}

static int end(void **state)
{
    (void)state;
    kit_turns(&world.kit);
    kit_end(&world.kit);
    return 0;
}

static void senders_that_wait_for_responses_never_wait_in_vain(void **state)
{
    (void)state;
    for (unsigned senders = 1; senders <= SHARING_JOBS_MAX + 2; senders++) {
        assert_int_equal(play(senders, NS_PER_MS / 10, 100), 0);
        assert_int_equal(play(senders, 5 * NS_PER_MS, 100), 0);
    }
}

static void each_sender_that_leaves_costs_at_most_one_wait(void **state)
{
    (void)state;
    assert_int_equal(play(5, NS_PER_MS, 100), 0);
    assert_in_range(play(4, NS_PER_MS, 100), 0, 1);
    assert_int_equal(play(SENDERS_MAX, NS_PER_MS, 500), 0);
    assert_in_range(play(1, NS_PER_MS, 100), 1, SHARING_JOBS_MAX - 1);
    assert_int_equal(play(1, NS_PER_MS, 100), 0);
}

static void a_quiet_server_forgets_a_burst(void **state)
{
    (void)state;
    (void)play(SENDERS_MAX, NS_PER_MS, 500);
    (void)play(0, 1, 0);
    world.now_ns += SHARING_JOBS_MAX * WAIT_NS;
    assert_int_equal(play(1, NS_PER_MS, 100), 0);
}

/* About 600 requests a second, which would otherwise get nearly a commit each. */
static void independent_visitors_share_commits(void **state)
{
    (void)state;
    (void)play(SENDERS_MAX, 200 * NS_PER_MS, 3000);
    assert_true(world.commits < world.requests / 3);
}

static void any_other_job_ends_the_wait(void **state)
{
    (void)state;
    for (enum store_weight weight = STORE_SMALL; weight <= STORE_BACKGROUND; weight++) {
        struct store_job other = {.run = run_nothing, .done = ignore, .weight = weight};

        (void)play(SENDERS_MAX, NS_PER_MS, 200);
        (void)play(1, 1, 0);
        world.now_ns++;
        submit_arrivals();
        assert_int_not_equal(sharing_wait_ms(world.kit.s), 0);
        store_submit(world.kit.s, &other);
        assert_int_equal(sharing_wait_ms(world.kit.s), 0);
        kit_turns(&world.kit);
    }
}

int main(void)
{
#define T(name) cmocka_unit_test_setup_teardown(name, begin, end)
    static struct os_table table;
    const struct CMUnitTest tests[] = {
        T(senders_that_wait_for_responses_never_wait_in_vain),
        T(each_sender_that_leaves_costs_at_most_one_wait), T(a_quiet_server_forgets_a_burst),
        T(independent_visitors_share_commits), T(any_other_job_ends_the_wait)};

    table = os_real;
    table.clock_mono_ns = simulated_clock;
    os_install(&table);
    return cmocka_run_group_tests(tests, NULL, NULL);
}
