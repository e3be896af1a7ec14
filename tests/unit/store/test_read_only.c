/* A read-only connection beside a writer, on real files. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <utime.h>

#include <cmocka.h>

#include "os/tree.h"
#include "store/db.h"
#include "store/restore/copy.h"
#include "store/verify/verify_internal.h"

#define NAME      "x.sqlite"
#define PATH_SIZE 64

/* One page for each row, and more pages than store_copy takes in one step. */
#define FILL_TABLE                                                                   \
    "CREATE TABLE t(n, padding);"                                                    \
    "WITH RECURSIVE r(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM r WHERE i < 1500)" \
    "INSERT INTO t SELECT 0, zeroblob(300) FROM r"

static void expect_number(struct sqlite3 *db, const char *sql, int64_t expected)
{
    struct err e = {0};
    int64_t number = 0;

    if (db_number(db, sql, -1, &number, &e) != 0) {
        fail_msg("%s", e.text);
    }
    assert_int_equal(number, expected);
}

static void run_sql(const char *path, const char *sql)
{
    struct sqlite3 *db;
    struct err e = {0};

    assert_int_equal(db_open(path, SQLITE_OPEN_READWRITE | SQLITE_OPEN_CREATE, 100, &db, &e), 0);
    assert_int_equal(db_exec(db, sql, &e), 0);
    assert_int_equal(sqlite3_close(db), SQLITE_OK);
}

static void remove_directory(const char *dir)
{
    assert_int_equal(os_remove_tree("/tmp", dir + strlen("/tmp/"), NULL), 0);
}

static void test_a_reader_that_opened_an_empty_wal_sees_later_commits(void **state)
{
    char dir[] = "/tmp/test-read-only-XXXXXX", path[PATH_SIZE];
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
    expect_number(reader, "SELECT count(*) FROM t", 0);
    assert_int_equal(db_exec(writer, "INSERT INTO t VALUES (1)", &e), 0);
    expect_number(reader, "SELECT count(*) FROM t", 1);

    assert_int_equal(sqlite3_close(reader), SQLITE_OK);
    assert_int_equal(sqlite3_close(writer), SQLITE_OK);
    remove_directory(dir);
}

struct late_writer {
    char path[PATH_SIZE];
    bool has_written;
};

static void update_every_row_once(void *ctx, uint64_t done, uint64_t total)
{
    struct late_writer *writer = ctx;

    if (!writer->has_written) {
        assert_true(done < total);
        run_sql(writer->path, "UPDATE t SET n = 1; PRAGMA wal_checkpoint(TRUNCATE)");
        writer->has_written = true;
    }
}

static void copy_while_a_writer_starts(bool has_empty_wal)
{
    char dir[] = "/tmp/test-read-only-XXXXXX", to[PATH_SIZE];
    struct late_writer writer = {0};
    struct sqlite3 *copy;
    struct err e = {0};

    assert_non_null(mkdtemp(dir));
    (void)snprintf(writer.path, sizeof writer.path, "%s/" NAME, dir);
    (void)snprintf(to, sizeof to, "%s/copy", dir);
    run_sql(writer.path, "PRAGMA page_size=512; PRAGMA journal_mode=WAL;" FILL_TABLE);
    if (has_empty_wal) {
        run_sql(writer.path, "PRAGMA wal_checkpoint(TRUNCATE)");
    }
    /* No server restarts within one tick of the file system's clock, but this test could. */
    assert_int_equal(utime(writer.path, &(struct utimbuf){.actime = 1, .modtime = 1}), 0);

    if (store_copy(dir, NAME, to, update_every_row_once, &writer, &e) != 0) {
        fail_msg("%s", e.text);
    }

    assert_int_equal(db_open(to, SQLITE_OPEN_READWRITE, 100, &copy, &e), 0);
    expect_number(copy, "SELECT sum(n) FROM t", 1500);
    assert_int_equal(sqlite3_close(copy), SQLITE_OK);
    remove_directory(dir);
}

static void test_a_copy_is_repeated_if_a_writer_starts(void **state)
{
    (void)state;
    copy_while_a_writer_starts(false);
}

/* Every file has the same size and header afterwards. */
static void test_a_copy_is_repeated_if_only_a_file_time_changes(void **state)
{
    (void)state;
    copy_while_a_writer_starts(true);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_a_reader_that_opened_an_empty_wal_sees_later_commits),
        cmocka_unit_test(test_a_copy_is_repeated_if_a_writer_starts),
        cmocka_unit_test(test_a_copy_is_repeated_if_only_a_file_time_changes)};

    return cmocka_run_group_tests(tests, NULL, NULL);
}
