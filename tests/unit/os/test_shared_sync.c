/* A caller's result is that of a sync which began after its call, and waiting callers share one. */
#include <setjmp.h>
#include <stdarg.h>
#include <stdatomic.h>
#include <stddef.h>
#include <stdint.h>
#include <unistd.h>

#include <cmocka.h>

#include "base/thread.h"
#include "os/os.h"
#include "os/shared_sync.h"

constexpr unsigned THREADS = 8;
constexpr unsigned ROUNDS = 50;

static atomic_uint begun, ended, too_early;

/* Each sync fails with its own number, which tells a caller whose result it got. */
static int numbered_sync(int)
{
    unsigned number = atomic_fetch_add(&begun, 1) + 1;

    (void)usleep(1000);
    atomic_fetch_add(&ended, 1);
    return -(int)number;
}

static void *sync_often(void *)
{
    for (unsigned i = 0; i < ROUNDS; i++) {
        unsigned before = atomic_load(&begun);
        unsigned number = (unsigned)-shared_sync_dir(".");

        too_early += number <= before || number > atomic_load(&ended);
    }
    return nullptr;
}

static void test_callers_share_only_syncs_that_begin_after_their_call(void **)
{
    struct os_table table = os_real;
    pthread_t threads[THREADS];

    table.fsync = numbered_sync;
    os_install(&table);
    for (unsigned i = 0; i < THREADS; i++) {
        assert_int_equal(thread_start(&threads[i], "sync", sync_often, nullptr), 0);
    }
    for (unsigned i = 0; i < THREADS; i++) {
        thread_join(threads[i]);
    }
    os_install(&os_real);
    assert_int_equal(too_early, 0);
    assert_in_range(begun, ROUNDS, (THREADS * ROUNDS) - 1);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_callers_share_only_syncs_that_begin_after_their_call),
    };

    return cmocka_run_group_tests_name("shared_sync", tests, nullptr, nullptr);
}
