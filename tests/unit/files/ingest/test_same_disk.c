/* same_disk: missing directories, other file systems, and a mount that does not respond. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>
#include <errno.h>
#include <stdatomic.h>
#include <string.h>

#include "base/thread.h"
#include "files/ingest/same_disk.h"
#include "os/os.h"

static pthread_mutex_t dead_mount = PTHREAD_MUTEX_INITIALIZER;
static atomic_uint dead_mount_calls;

static int fake_stat(const char *path, struct os_stat *st)
{
    if (strcmp(path, "/dead") == 0) {
        dead_mount_calls++;
        mutex_lock(&dead_mount);
        mutex_unlock(&dead_mount);
    }
    *st = (struct os_stat){.device = strcmp(path, "/other") == 0 ? 2 : 1};
    return strstr(path, "missing") != NULL ? -ENOENT : 0;
}

static void test_a_missing_directory_counts_as_another_disk(void **state)
{
    (void)state;
    assert_false(same_disk("/data", SLICE("/missing/files")));
    assert_false(same_disk("/data", SLICE("/other")));
    assert_false(same_disk("/data", SLICE("")));
}

static void test_a_dead_mount_blocks_only_one_helper(void **state)
{
    (void)state;
    mutex_lock(&dead_mount);
    for (int i = 0; i < 1000; i++) {
        assert_false(same_disk("/data", SLICE("/dead")));
    }
    assert_true(same_disk("/data", SLICE("/files")));
    assert_in_range(dead_mount_calls, 0, 1);
    mutex_unlock(&dead_mount);
}

int main(void)
{
    static struct os_table table;
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_a_missing_directory_counts_as_another_disk),
        cmocka_unit_test(test_a_dead_mount_blocks_only_one_helper),
    };

    table = *os_current();
    table.stat = fake_stat;
    os_install(&table);
    return cmocka_run_group_tests(tests, NULL, NULL);
}
