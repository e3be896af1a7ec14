/* Cgroups are read at their usual mount points. A container may mount its own cgroup there while
 * /proc shows the host's path, so missing directories on the way to the top are skipped. */
#include "os/machine.h"

#include <malloc.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#include "os/file.h"
#include "os/os.h"

#define TEXT_BYTES 8192

/* The text is empty if the file cannot be read. */
static void read_text(const char *dir, const char *name, char text[TEXT_BYTES])
{
    int64_t n = os_read_in(dir, name, text, TEXT_BYTES - 1);

    text[n > 0 ? n : 0] = '\0';
}

/* 0 for "max", "-1" and anything else that is not a positive number. */
static uint64_t number_at(const char *text)
{
    long long n = text == NULL ? 0 : strtoll(text, NULL, 10);

    return n > 0 ? (uint64_t)n : 0;
}

static uint64_t read_number(const char *dir, const char *name)
{
    char text[TEXT_BYTES];

    read_text(dir, name, text);
    return number_at(text);
}

/* What follows `label` in the text, or "". */
static const char *after(const char *text, const char *label)
{
    const char *found = strstr(text, label);

    return found == NULL ? "" : found + strlen(label);
}

static void lower(uint64_t *value, uint64_t limit)
{
    if (limit != 0 && (*value == 0 || limit < *value)) {
        *value = limit;
    }
}

static uint64_t quota_cores(uint64_t quota, uint64_t period)
{
    return period == 0 ? 0 : (quota + period - 1) / period;
}

static void apply_limits(const char *dir, struct machine *m)
{
    char text[TEXT_BYTES];

    lower(&m->memory_bytes, read_number(dir, "memory.max"));
    lower(&m->memory_bytes, read_number(dir, "memory.high"));
    lower(&m->memory_bytes, read_number(dir, "memory.limit_in_bytes"));
    read_text(dir, "cpu.max", text);
    lower(&m->cores, quota_cores(number_at(text), number_at(strchr(text, ' '))));
    lower(&m->cores,
          quota_cores(read_number(dir, "cpu.cfs_quota_us"), read_number(dir, "cpu.cfs_period_us")));
}

/* `line` is ID:CONTROLLERS:PATH. Version 2 has no controllers, and is mounted at the top. */
static void apply_cgroup(const char *root, const char *line, struct machine *m)
{
    const char *controllers = after(line, ":");
    const char *path = after(controllers, ":");
    char dir[OS_PATH_BYTES];
    int n = snprintf(dir, sizeof dir, "%s/sys/fs/cgroup/%.*s%s", root,
                     (int)strcspn(controllers, ":"), controllers, path);

    if (n < 0 || (size_t)n >= sizeof dir || path[0] != '/') {
        return;
    }
    char *below_mount = dir + (size_t)n - strlen(path);
    apply_limits(dir, m);
    for (char *end = strrchr(below_mount, '/'); end != NULL; end = strrchr(below_mount, '/')) {
        *end = '\0';
        apply_limits(dir, m);
    }
}

/* Counts a list such as "0-3,8". */
static uint64_t count_listed(const char *list)
{
    uint64_t cores = 0;

    while (*list >= '0' && *list <= '9') {
        char *end;
        uint64_t first = strtoull(list, &end, 10);
        uint64_t last = *end == '-' ? strtoull(end + 1, &end, 10) : first;

        cores += last - first + 1;
        list = *end == ',' ? end + 1 : end;
    }
    return cores;
}

uint64_t machine_online_cores(const char *root)
{
    char text[TEXT_BYTES];

    read_text(root, "sys/devices/system/cpu/online", text);
    return count_listed(text);
}

struct machine machine_measure(const char *root)
{
    struct machine m = {0};
    char text[TEXT_BYTES];
    char *rest;

    read_text(root, "proc/meminfo", text);
    m.memory_bytes = number_at(after(text, "MemTotal:")) * 1024;
    m.cores = machine_online_cores(root);
    read_text(root, "proc/self/status", text);
    lower(&m.cores, count_listed(after(text, "Cpus_allowed_list:\t")));
    read_text(root, "proc/self/cgroup", text);
    for (char *line = strtok_r(text, "\n", &rest); line != NULL;
         line = strtok_r(NULL, "\n", &rest)) {
        apply_cgroup(root, line, &m);
    }
    return m;
}

uint64_t machine_own_memory_bytes(void)
{
    char text[TEXT_BYTES];

    read_text("/proc/self", "status", text);
    return (number_at(after(text, "RssAnon:")) + number_at(after(text, "VmSwap:"))) * 1024;
}

void machine_return_free_memory(void)
{
    (void)malloc_trim(0);
}

uint64_t machine_own_cpu_ms(void)
{
    struct timespec used = {};

    (void)clock_gettime(CLOCK_PROCESS_CPUTIME_ID, &used);
    return (uint64_t)used.tv_sec * 1000 + (uint64_t)used.tv_nsec / 1000000;
}
