/* Opening delivery.sqlite waits for a lock, such as the one held while the file is created. */
#include <pthread.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#include <cmocka.h>

#include "files/package/delivery_reader.h"
#include "store/db.h"

static void *close_later(void *db)
{
    (void)usleep(200 * 1000); /* longer than db_open waits by default */
    (void)sqlite3_close(db);
    return NULL;
}

static void reader_waits_for_an_exclusive_lock(void **state)
{
    char path[] = "/tmp/tallyman-locked-XXXXXX";
    struct sqlite3 *writer = NULL;
    struct sqlite3 *reader = NULL;
    struct err e = {0};
    pthread_t thread;

    (void)state;
    assert_int_equal(close(mkstemp(path)), 0);
    assert_int_equal(db_open(path, SQLITE_OPEN_READWRITE, 64, &writer, &e), 0);
    assert_int_equal(db_exec(writer, "CREATE TABLE t (n); BEGIN EXCLUSIVE", &e), 0);
    assert_int_equal(pthread_create(&thread, NULL, close_later, writer), 0);
    int result = delivery_reader_open("/tmp", path + sizeof "/tmp", &reader, &e);
    assert_int_equal(pthread_join(thread, NULL), 0);
    assert_int_equal(unlink(path), 0);
    assert_int_equal(result, 0);
    assert_non_null(reader);
    assert_int_equal(sqlite3_close(reader), SQLITE_OK);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(reader_waits_for_an_exclusive_lock)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
