/* test_machine: memory and cores, read from a copy of what the kernel shows. */
#include <errno.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include <cmocka.h>

#include "os/machine.h"
#include "os/os.h"

#define GIB (UINT64_C(1) << 30)

static char root[64];

static void put(const char *name, const char *text)
{
    char path[512];

    (void)snprintf(path, sizeof path, "%s/%s", root, name);
    for (char *p = strchr(path + strlen(root), '/'); p != NULL; p = strchr(p + 1, '/')) {
        *p = '\0';
        assert_int_equal(os_mkdir_exist_ok(path, 0700), 0);
        *p = '/';
    }
    int fd = os_open(path, O_WRONLY | O_CREAT | O_TRUNC, 0600);
    assert_int_equal(os_pwrite_all(fd, text, strlen(text), 0, NULL), 0);
    assert_int_equal(os_close(fd), 0);
}

static int remove_tree(void *parent, const char *name)
{
    char path[512];

    (void)snprintf(path, sizeof path, "%s/%s", (const char *)parent, name);
    return os_unlink(path) == -EISDIR ? os_list(path, remove_tree, path) + rmdir(path) : 0;
}

static int setup(void **state)
{
    (void)state;
    (void)snprintf(root, sizeof root, "/tmp/test_machine.XXXXXX");
    assert_non_null(mkdtemp(root));
    put("proc/meminfo", "MemTotal:       67108864 kB\nMemFree:  5 kB\n");
    put("sys/devices/system/cpu/online", "0-15\n");
    put("proc/self/status", "Cpus_allowed:\tffffffff\nCpus_allowed_list:\t0-31\nMems: 1\n");
    return 0;
}

static int teardown(void **state)
{
    (void)state;
    return os_list(root, remove_tree, root) + rmdir(root);
}

static void expect(uint64_t gib, uint64_t cores)
{
    struct machine m = machine_measure(root);

    assert_int_equal(m.memory_bytes, gib * GIB);
    assert_int_equal(m.cores, cores);
}

static void test_hardware_and_affinity(void **state)
{
    (void)state;
    expect(64, 16);
    put("proc/self/status", "Cpus_allowed_list:\t0-2,7,9-10\n");
    expect(64, 6);
    assert_int_equal(machine_measure("/nowhere").memory_bytes, 0);
    assert_true(machine_measure("").memory_bytes > 0 && machine_measure("").cores > 0);
}

static void test_cgroup_v2_with_ancestors(void **state)
{
    (void)state;
    put("proc/self/cgroup", "0::/a.slice/b.service\n");
    put("sys/fs/cgroup/a.slice/b.service/memory.max", "max\n");
    put("sys/fs/cgroup/a.slice/b.service/cpu.max", "max 100000\n");
    expect(64, 16);
    put("sys/fs/cgroup/a.slice/memory.max", "4294967296\n");
    put("sys/fs/cgroup/a.slice/b.service/cpu.max", "250000 100000\n");
    expect(4, 3);
    put("sys/fs/cgroup/a.slice/b.service/memory.high", "2147483648\n");
    expect(2, 3);
    put("proc/self/cgroup", "0::/\n");
    put("sys/fs/cgroup/memory.max", "8589934592\n");
    expect(8, 16);
}

static void test_cgroup_v1_in_a_container(void **state)
{
    (void)state;
    put("proc/self/cgroup", "5:memory:/docker/1f\n4:cpu,cpuacct:/docker/1f\nnonsense\n0::/\n");
    put("sys/fs/cgroup/memory/memory.limit_in_bytes", "9223372036854771712\n");
    put("sys/fs/cgroup/cpu,cpuacct/cpu.cfs_quota_us", "-1\n");
    put("sys/fs/cgroup/cpu,cpuacct/cpu.cfs_period_us", "100000\n");
    expect(64, 16);
    put("sys/fs/cgroup/memory/memory.limit_in_bytes", "2147483648\n");
    put("sys/fs/cgroup/cpu,cpuacct/cpu.cfs_quota_us", "50000\n");
    expect(2, 1);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(test_hardware_and_affinity, setup, teardown),
        cmocka_unit_test_setup_teardown(test_cgroup_v2_with_ancestors, setup, teardown),
        cmocka_unit_test_setup_teardown(test_cgroup_v1_in_a_container, setup, teardown),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
