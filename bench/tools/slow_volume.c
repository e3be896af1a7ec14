/* slow_volume IMAGE FILE: serves IMAGE at FILE through FUSE, as slowly as a basic cloud volume.
 *
 * The model has one queue, served in order of arrival, with a limit on bytes and on operations per
 * second, and a fixed latency. A completed write is durable, so a flush costs nothing.
 * bench/peers/slow_volume.py puts a file system on it. It ends when FILE is unmounted.
 * FILE's extended attribute user.writes is the number of writes so far. The kernel's own count
 * includes flushes. */
#define FUSE_USE_VERSION 31
#include <errno.h>
#include <fuse3/fuse.h>
#include <stdatomic.h>
#include <stdio.h>
#include <string.h>
#include <sys/param.h>
#include <time.h>

#include "os/os.h"

#define BYTES_PER_S      125000000u
#define OPERATIONS_PER_S 3000u
#define LATENCY_NS       NS_PER_MS

static int image_fd;
static _Atomic uint64_t queue_empty_ns, writes;

static void delay(size_t bytes)
{
    uint64_t service_ns = MAX(bytes * NS_PER_S / BYTES_PER_S, NS_PER_S / OPERATIONS_PER_S);
    uint64_t now_ns = os_clock_mono_ns(), empty_ns = queue_empty_ns, start_ns;

    do {
        start_ns = MAX(now_ns, empty_ns);
    } while (!atomic_compare_exchange_weak(&queue_empty_ns, &empty_ns, start_ns + service_ns));

    uint64_t done_ns = start_ns + LATENCY_NS;
    const struct timespec done = {(time_t)(done_ns / NS_PER_S), (long)(done_ns % NS_PER_S)};
    (void)clock_nanosleep(CLOCK_MONOTONIC, TIMER_ABSTIME, &done, NULL);
}

static void *on_init(struct fuse_conn_info *connection, struct fuse_config *config)
{
    (void)connection;
    config->direct_io = 1;
    return NULL;
}

static int on_getattr(const char *path, struct stat *out, struct fuse_file_info *file)
{
    (void)path;
    (void)file;
    return fstat(image_fd, out) == 0 ? 0 : -errno;
}

static int on_read(const char *path, char *p, size_t n, off_t at, struct fuse_file_info *file)
{
    (void)path;
    (void)file;
    delay(n);
    return (int)os_pread(image_fd, p, n, (uint64_t)at);
}

static int on_write(const char *path, const char *p, size_t n, off_t at,
                    struct fuse_file_info *file)
{
    (void)path;
    (void)file;
    writes++;
    delay(n);
    return (int)os_pwrite(image_fd, p, n, (uint64_t)at);
}

static int on_getxattr(const char *path, const char *name, char *value, size_t size)
{
    (void)path;
    if (strcmp(name, "user.writes") != 0) {
        return -ENODATA;
    }
    return snprintf(value, size, "%llu", (unsigned long long)writes);
}

int main(int argc, char **argv)
{
    static const struct fuse_operations operations = {.init = on_init,
                                                      .getattr = on_getattr,
                                                      .read = on_read,
                                                      .write = on_write,
                                                      .getxattr = on_getxattr};

    image_fd = argc == 3 ? os_open(argv[1], O_RDWR, 0) : -1;
    if (image_fd < 0) {
        (void)fputs("usage: slow_volume IMAGE FILE; both must exist\n", stderr);
        return 2;
    }
    char *arguments[] = {argv[0], "-omax_threads=32", argv[2], NULL};
    return fuse_main(3, arguments, &operations, NULL);
}
