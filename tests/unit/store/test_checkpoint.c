/* The checkpointer starts no pass that could race with a WAL reset (see store/checkpoint.c). */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>
#include <pthread.h>
#include <sqlite3.h>
#include <stdlib.h>
#include <unistd.h>

#include "store/checkpoint.h"
#include "tests/lib/hang.h"

#define FRAMES_DUE 13000 /* enough to request a pass, too few to hurry it or hold the writer */
#define IDLE_MS    200

static struct checkpointer *checkpointer;
static atomic_int passes;

/* If `frames` is set, a pass moves that many, or only up to a reader. */
static struct {
    atomic_int frames, reader_at, loop_passes;
    pthread_t loop;
} wal;

/* Replaces SQLite's function to force the dangerous order: a commit arrives during the first pass,
 * and that pass moves its frames too. */
int sqlite3_wal_checkpoint_v2(sqlite3 *db, const char *zDb, int eMode, int *pnLog, int *pnCkpt)
{
    bool background = eMode == SQLITE_CHECKPOINT_PASSIVE;
    (void)db;
    (void)zDb;
    if (wal.frames > 0) {
        wal.loop_passes += pthread_equal(pthread_self(), wal.loop) != 0;
        *pnLog = wal.frames;
        *pnCkpt = wal.reader_at > 0 ? wal.reader_at : wal.frames;
        return SQLITE_OK;
    }
    if (background && ++passes == 1) {
        checkpoint_committed(checkpointer, FRAMES_DUE + 1);
    }
    *pnLog = background ? FRAMES_DUE + 1 : 0;
    *pnCkpt = *pnLog;
    return SQLITE_OK;
}

/* The thread fills a filter only when no pass is requested. */
static void wait_until_idle(void)
{
    static const uint64_t seed[2] = {1, 2};
    struct receipt_filter *filter = receipt_filter_new(1, seed);
    checkpoint_fill(checkpointer, filter);
    for (unsigned i = 0; i < hang_ms() && !filter->ready; i++) {
        (void)sqlite3_sleep(1);
    }
    assert_true(filter->ready);
    receipt_filter_free(filter);
}

static void open_checkpointer(char *path)
{
    struct err e;
    sqlite3 *db;
    assert_int_equal(close(mkstemp(path)), 0);
    assert_int_equal(sqlite3_open(path, &db), SQLITE_OK);
    assert_int_equal(sqlite3_exec(db, "CREATE TABLE receipts(project, uuid)", NULL, NULL, NULL), 0);
    assert_int_equal(sqlite3_close(db), SQLITE_OK);
    assert_int_equal(checkpoint_open(path, &store_options_default, &checkpointer, &e), 0);
}

static void no_pass_starts_on_a_checkpointed_wal_while_the_writer_runs(void **state)
{
    char path[] = "/tmp/tallyman-checkpoint-XXXXXX";
    struct err e;
    (void)state;
    open_checkpointer(path);

    checkpoint_committed(checkpointer, FRAMES_DUE);
    wait_until_idle();
    assert_int_equal(passes, 1);

    /* Neither a commit that is reported after its pass nor idle time starts another one. */
    checkpoint_committed(checkpointer, FRAMES_DUE + 1);
    assert_int_equal(checkpoint_state(checkpointer, &e), CHECKPOINT_GO);
    (void)sqlite3_sleep(IDLE_MS);
    wait_until_idle();
    assert_int_equal(passes, 1);

    checkpoint_committed(checkpointer, FRAMES_DUE); /* the WAL was reset and has filled again */
    wait_until_idle();
    assert_int_equal(passes, 2);

    /* The writer itself moves the few frames that a pass left, but tries that only once. */
    for (int i = 0; i < 2; i++) {
        checkpoint_committed(checkpointer, FRAMES_DUE + 20);
        checkpoint_finish_if_near(checkpointer);
        wait_until_idle();
        assert_int_equal(passes, 3);
    }

    /* If many frames are left, the thread runs another pass, unless the load is heavy. */
    for (int heavy = 0; heavy <= 1; heavy++) {
        checkpoint_committed(checkpointer, FRAMES_DUE);
        wait_until_idle();
        int before = passes;
        checkpoint_committed(checkpointer, FRAMES_DUE + (heavy ? 3500 : 1000));
        checkpoint_finish_if_near(checkpointer);
        wait_until_idle();
        assert_int_equal(passes, before + !heavy);
    }
    checkpoint_close(checkpointer);
    assert_int_equal(unlink(path), 0);
}

/* A tick of a shrink or an erasure. Returns the passes that it ran on the loop. */
static int tick(int frames, bool empty)
{
    wal.frames = frames;
    wal.loop_passes = 0;
    checkpoint_committed(checkpointer, (uint64_t)frames);
    checkpoint_if_idle(checkpointer, empty);
    wait_until_idle();
    return wal.loop_passes;
}

static void the_thread_moves_a_long_wal_before_the_loop_finishes_it(void **state)
{
    (void)state;
    wal.loop = pthread_self();
    for (int empty = 0; empty <= 1; empty++) {
        char path[] = "/tmp/tallyman-checkpoint-XXXXXX";
        wal.frames = 0;
        open_checkpointer(path);
        assert_int_equal(tick(100, empty), 1);

        /* Passes that a reader stops short do not hand the rest to the loop when it leaves. */
        wal.reader_at = 100;
        assert_int_equal(tick(2000, empty), 0);
        assert_int_equal(tick(2100, empty), 0);
        wal.reader_at = 0;
        assert_int_equal(tick(2200, empty), 0);

        /* Steady traffic does not starve it. Ticks repeat in case this process was stalled. */
        int frames = 2200, finished = 0;
        for (int i = 0; i < 3 && finished == 0; i++) {
            frames += 600;
            finished = tick(frames, empty);
        }
        assert_int_equal(finished, 1);
        checkpoint_close(checkpointer);
        assert_int_equal(unlink(path), 0);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(no_pass_starts_on_a_checkpointed_wal_while_the_writer_runs),
        cmocka_unit_test(the_thread_moves_a_long_wal_before_the_loop_finishes_it),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
