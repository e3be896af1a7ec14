/* A checkpoint beside commits writes its pages back in pieces, and fails if one of them is lost. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>
#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "os/bulk.h"
#include "os/os.h"
#include "store/db.h"

#define ROW_BYTES 1000000

static struct fixture {
    char path[64];
    struct sqlite3 *db;
    uint64_t started, awaited;
    int error;
    int frames, moved;
} fixture;

static int fake_write_back(int fd, uint64_t offset, uint64_t n, bool wait)
{
    uint64_t *end = wait ? &fixture.awaited : &fixture.started;

    (void)fd;
    assert_int_equal(offset, *end);
    *end += n;
    assert_in_range(fixture.started - fixture.awaited, 1, 2 * BULK_PIECE_BYTES_MIN);
    return fixture.error;
}

static int fill_the_wal(void **state)
{
    struct err e;

    (void)state;
    fixture = (struct fixture){.path = "/tmp/tallyman-paced-XXXXXX"};
    assert_int_equal(close(mkstemp(fixture.path)), 0);
    assert_int_equal(db_open(fixture.path, SQLITE_OPEN_READWRITE, 2048, &fixture.db, &e), 0);
    char *sql = sqlite3_mprintf("PRAGMA journal_mode=WAL; CREATE TABLE t AS SELECT zeroblob(%d)",
                                ROW_BYTES);
    int r = db_exec(fixture.db, sql, &e);
    sqlite3_free(sql);
    return r;
}

static int remove_the_database(void **state)
{
    (void)state;
    assert_int_equal(sqlite3_close(fixture.db), SQLITE_OK);
    return unlink(fixture.path);
}

static int checkpoint(bool hurries)
{
    atomic_bool hurry = hurries;

    return db_checkpoint_paced(fixture.db, &hurry, &fixture.frames, &fixture.moved);
}

static void little_is_left_for_the_sync(void **state)
{
    (void)state;
    assert_int_equal(fixture.started, 0); /* a commit is not paced */
    assert_int_equal(checkpoint(false), SQLITE_OK);
    assert_int_equal(fixture.moved, fixture.frames);
    assert_true(fixture.started > ROW_BYTES - BULK_PIECE_BYTES_MIN);
}

static void a_hurried_checkpoint_waits_for_nothing(void **state)
{
    (void)state;
    assert_int_equal(checkpoint(true), SQLITE_OK);
    assert_int_equal(fixture.moved, fixture.frames);
    assert_int_equal(fixture.started, 0);
}

static void a_failed_write_back_is_a_failed_sync(void **state)
{
    static const int errors[] = {-EIO, -ENOSPC, -EDQUOT};
    struct err e;

    (void)state;
    for (size_t i = 0; i < sizeof errors / sizeof *errors; i++) {
        fixture.started = 0;
        fixture.error = errors[i];
        assert_int_not_equal(checkpoint(false), SQLITE_OK);
        assert_int_equal(store_err(&e, fixture.db, "checkpoint"), ERR_IO);
    }
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, fill_the_wal, remove_the_database)

int main(void)
{
    static struct os_table table;
    const struct CMUnitTest tests[] = {
        TEST(little_is_left_for_the_sync),
        TEST(a_hurried_checkpoint_waits_for_nothing),
        TEST(a_failed_write_back_is_a_failed_sync),
    };

    table = os_real;
    table.write_back = fake_write_back;
    os_install(&table);
    return cmocka_run_group_tests(tests, NULL, NULL);
}
