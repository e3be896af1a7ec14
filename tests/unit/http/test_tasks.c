/* A task runs exactly once: on an idle worker, or else on the thread that needs its result. */
#include <setjmp.h>
#include <stdarg.h>
#include <stdatomic.h>
#include <stdint.h>
#include <stdlib.h>

#include <cmocka.h>

#include "http/pool.h"
#include "os/os.h"
#include "tests/lib/hang.h"

#define WORKERS 2
#define TASKS   64

static struct http_pool pool;
static struct counted {
    struct http_task task;
    pthread_t thread;
    unsigned runs;
} tasks[TASKS];
static atomic_uint tasks_run, jobs_begun, jobs_released;
static size_t result_bytes;

static size_t run(void *ctx)
{
    struct counted *t = ctx;

    t->thread = pthread_self();
    t->runs++;
    tasks_run++;
    return result_bytes;
}

static void await(const atomic_uint *counter, unsigned value)
{
    for (unsigned ms = 0; *counter < value; ms++) {
        assert_true(ms < hang_ms());
        (void)os_poll(NULL, 0, 1);
    }
}

static void long_job(void *ctx)
{
    (void)ctx;
    jobs_begun++;
    await(&jobs_released, 1);
}

static void occupy_workers(void)
{
    static struct http_job jobs[WORKERS];

    for (int i = 0; i < WORKERS; i++) {
        jobs[i] = (struct http_job){.work = long_job};
        assert_true(http_pool_submit(&pool, &jobs[i], 0));
    }
    await(&jobs_begun, WORKERS);
}

static void offer_all(void)
{
    for (int i = 0; i < TASKS; i++) {
        tasks[i] = (struct counted){.task = {.run = run, .ctx = &tasks[i]}};
        http_task_offer(&pool, &tasks[i].task);
    }
}

/* Returns how many ran on this thread. */
static unsigned finish_all(void)
{
    unsigned here = 0;

    for (int i = 0; i < TASKS; i++) {
        http_task_finish(&pool, &tasks[i].task);
        assert_int_equal(tasks[i].runs, 1);
        here += pthread_equal(tasks[i].thread, pthread_self()) != 0;
    }
    return here;
}

static int start(void **state)
{
    (void)state;
    tasks_run = jobs_begun = jobs_released = 0;
    result_bytes = 1000;
    return http_pool_start(&pool, WORKERS, os_eventfd(), NULL);
}

static int stop(void **state)
{
    (void)state;
    jobs_released = 1;
    http_pool_stop(&pool);
    return os_close(pool.wake_fd);
}

static void idle_workers_run_tasks(void **state)
{
    (void)state;
    offer_all();
    await(&tasks_run, TASKS / 2);
    assert_true(finish_all() <= TASKS / 2);
}

static void no_task_waits_for_a_job(void **state)
{
    (void)state;
    occupy_workers();
    offer_all();
    assert_int_equal(finish_all(), TASKS);
}

static void results_that_wait_are_bounded(void **state)
{
    (void)state;
    result_bytes = HTTP_TASK_RESULT_BYTES_MAX / 4;
    offer_all();
    await(&tasks_run, 4);
    occupy_workers();
    assert_true(tasks_run < 4 + WORKERS);
    (void)finish_all();
}

static void contested_tasks_run_once(void **state)
{
    (void)state;
    for (int round = 0; round < 500; round++) {
        offer_all();
        (void)finish_all();
    }
    assert_int_equal(tasks_run, 500 * TASKS);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(idle_workers_run_tasks, start, stop),
        cmocka_unit_test_setup_teardown(no_task_waits_for_a_job, start, stop),
        cmocka_unit_test_setup_teardown(results_that_wait_are_bounded, start, stop),
        cmocka_unit_test_setup_teardown(contested_tasks_run_once, start, stop),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
