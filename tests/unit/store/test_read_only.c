/* A read-only connection beside a writer, on real files. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#include <cmocka.h>

#include "store/db.h"
#include "store/verify/verify_internal.h"

#define NAME "x.sqlite"

static void expect_rows(struct sqlite3 *db, int64_t expected)
{
    struct err e = {0};
    int64_t rows = 0;

    if (db_number(db, "SELECT count(*) FROM t", -1, &rows, &e) != 0) {
        fail_msg("%s", e.text);
    }
    assert_int_equal(rows, expected);
}

static void remove_database(const char *dir)
{
    static const char *const suffixes[] = {"", "-wal", "-shm"};
    char path[64];

    for (size_t i = 0; i < sizeof suffixes / sizeof *suffixes; i++) {
        (void)snprintf(path, sizeof path, "%s/" NAME "%s", dir, suffixes[i]);
        assert_int_equal(unlink(path), 0);
    }
    assert_int_equal(rmdir(dir), 0);
}

static void test_a_reader_that_opened_an_empty_wal_sees_later_commits(void **state)
{
    char dir[] = "/tmp/test-read-only-XXXXXX", path[64];
    struct sqlite3 *writer, *reader;
    struct err e = {0};

    (void)state;
    assert_non_null(mkdtemp(dir));
    (void)snprintf(path, sizeof path, "%s/" NAME, dir);
    assert_int_equal(db_open(path, SQLITE_OPEN_READWRITE | SQLITE_OPEN_CREATE, 100, &writer, &e),
                     0);
    assert_int_equal(db_exec(writer, "PRAGMA journal_mode=WAL; CREATE TABLE t(n)", &e), 0);
    assert_int_equal(db_exec(writer, "PRAGMA wal_checkpoint(TRUNCATE)", &e), 0);

    assert_int_equal(verify_open_read_only(path, NAME, &reader, &e), 0);
    expect_rows(reader, 0);
    assert_int_equal(db_exec(writer, "INSERT INTO t VALUES (1)", &e), 0);
    expect_rows(reader, 1);

    assert_int_equal(sqlite3_close(reader), SQLITE_OK);
    assert_int_equal(sqlite3_close(writer), SQLITE_OK);
    remove_database(dir);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_a_reader_that_opened_an_empty_wal_sees_later_commits)};

    return cmocka_run_group_tests(tests, NULL, NULL);
}
