/* Bulk transfers on a simulated device with its own clock: they use it fully, and queue little. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>
#include <errno.h>
#include <linux/magic.h>
#include <sys/param.h>
#include <sys/statfs.h>

#include "os/bulk.h"
#include "os/os.h"

#define MIB        (UINT64_C(1) << 20)
#define FILE_BYTES (1024 * MIB)

static char buffer[MIB];

static struct device {
    uint64_t mb_per_s, latency_ns;
    uint64_t now_ns, idle_at_ns, queue_ns_max, requested;
    uint64_t empty_ns;    /* when a request last found no other in flight */
    uint64_t busy_ns_max; /* the longest time without such a request */
    uint64_t done_ns[FILE_BYTES / BULK_PIECE_BYTES_MIN];
    unsigned write_backs, failing_write_back;
    int error;
    uint32_t type; /* of the file system */
    unsigned type_queries;
    bool reads_ahead; /* by itself, so that a read needs no request */
} device;

/* Replaces the C library's function. */
int fstatfs(int fildes, struct statfs *buf)
{
    (void)fildes;
    *buf = (struct statfs){.f_type = device.type};
    device.type_queries++;
    return 0;
}

static uint64_t fake_clock(void)
{
    return device.now_ns;
}

static int request(int fd, uint64_t offset, uint64_t n)
{
    (void)fd;
    assert_int_equal(offset, device.requested); /* every byte once, in order */
    device.requested += n;
    assert_true(device.requested <= FILE_BYTES);
    device.busy_ns_max = MAX(device.busy_ns_max, device.now_ns - device.empty_ns);
    if (device.idle_at_ns + device.latency_ns <= device.now_ns) {
        device.empty_ns = device.now_ns;
    }
    for (uint64_t at = offset; at < offset + n; at += BULK_PIECE_BYTES_MIN) {
        device.idle_at_ns =
            MAX(device.idle_at_ns, device.now_ns) + BULK_PIECE_BYTES_MIN * 1000 / device.mb_per_s;
        device.done_ns[at / BULK_PIECE_BYTES_MIN] = device.idle_at_ns + device.latency_ns;
    }
    device.queue_ns_max = MAX(device.queue_ns_max, device.idle_at_ns - device.now_ns);
    return 0;
}

static int await(uint64_t end)
{
    assert_true(end <= device.requested);
    device.now_ns = MAX(device.now_ns, device.done_ns[(end - 1) / BULK_PIECE_BYTES_MIN]);
    return 0;
}

static int fake_write_back(int fd, uint64_t offset, uint64_t n, bool wait)
{
    int r = wait ? await(offset + n) : request(fd, offset, n);

    return ++device.write_backs == device.failing_write_back ? device.error : r;
}

static int64_t fake_pread(int fd, void *p, size_t n, uint64_t offset)
{
    (void)fd;
    (void)p;
    return (device.reads_ahead ? 0 : await(offset + n)) + (int64_t)n;
}

static int64_t fake_pwrite(int fd, const void *p, size_t n, uint64_t offset)
{
    (void)fd;
    (void)p;
    (void)offset;
    return (int64_t)n;
}

/* Returns the rate in MB/s. The caller pauses after each MiB. */
static uint64_t transfer(bool writes, uint64_t mb_per_s, uint64_t latency_us, uint64_t pause_ms)
{
    struct bulk b = {.end = FILE_BYTES};

    device = (struct device){.mb_per_s = mb_per_s, .latency_ns = latency_us * 1000, .now_ns = 1};
    for (uint64_t at = 0; at < FILE_BYTES; at += MIB) {
        if (writes) {
            assert_int_equal(bulk_write(&b, 0, buffer, MIB, at, NULL), 0);
        } else {
            assert_int_equal(bulk_read(&b, 0, buffer, MIB, at), MIB);
        }
        device.now_ns += pause_ms * NS_PER_MS;
    }
    return FILE_BYTES * 1000 / device.now_ns;
}

static void a_device_is_kept_busy_with_a_short_queue(void **state)
{
    (void)state;
    for (int writes = 0; writes <= 1; writes++) {
        assert_in_range(transfer(writes, 125, 1000, 0), 120, 126);
        assert_in_range(device.queue_ns_max, 1, 9 * NS_PER_MS);
        assert_in_range(transfer(writes, 2000, 100, 0), 1900, 2020);
        assert_in_range(device.queue_ns_max, 1, 5 * NS_PER_MS);
    }
}

/* Linux throttles writes after 100 ms without a quick read. */
static void a_reader_lets_the_queue_empty_at_short_intervals(void **state)
{
    static const uint64_t rates[] = {60, 125, 500, 2000}, chunks[] = {64 << 10, 100000, MIB};

    (void)state;
    for (size_t i = 0; i < sizeof rates / sizeof *rates; i++) {
        for (size_t j = 0; j < sizeof chunks / sizeof *chunks; j++) {
            struct bulk b = {.end = FILE_BYTES};

            device = (struct device){.mb_per_s = rates[i], .latency_ns = 500000, .now_ns = 1};
            for (uint64_t at = 0; at + chunks[j] <= FILE_BYTES; at += chunks[j]) {
                assert_int_equal(bulk_read(&b, 0, buffer, chunks[j], at), chunks[j]);
            }
            assert_in_range(device.busy_ns_max, 1, 70 * NS_PER_MS);
            assert_true(FILE_BYTES * 1000 / device.now_ns >= rates[i] * 95 / 100);
        }
    }
}

/* await() fails for a read that would miss the cache and start the kernel's read-ahead. */
static void a_reader_requests_every_byte_first_wherever_it_starts(void **state)
{
    const size_t chunk = 100000;

    (void)state;
    for (uint64_t start = 0; start < 2 * MIB; start += BULK_PIECE_BYTES_MIN) {
        struct bulk b = {0};

        device = (struct device){.mb_per_s = 500, .latency_ns = 10 * NS_PER_MS, .requested = start};
        for (uint64_t at = start; at < 64 * MIB; at += chunk) {
            assert_int_equal(bulk_read(&b, 0, buffer, chunk, at), chunk);
        }
    }
}

static void a_distant_file_system_gets_large_pieces(void **state)
{
    (void)state;
    assert_in_range(transfer(true, 500, 10000, 0), 150, 500); /* the smallest pieces reach 26 */
    assert_in_range(transfer(false, 500, 10000, 0), 240, 500);
    assert_in_range(transfer(false, 500, 40000, 0), 80, 500); /* the smallest pieces reach 6 */
}

static void a_slow_sender_causes_no_bursts(void **state)
{
    (void)state;
    (void)transfer(true, 125, 1000, 100);
    assert_in_range(device.queue_ns_max, 1, 5 * NS_PER_MS);
}

static void every_failed_write_back_is_reported(void **state)
{
    static const int errors[] = {-EIO, -ENOSPC, -EDQUOT, -ENOSYS};

    (void)state;
    for (size_t i = 0; i < sizeof errors / sizeof *errors; i++) {
        for (unsigned failing = 1; failing <= 15; failing++) {
            bool loses = errors[i] != -ENOSYS;
            struct bulk b = {0};

            device =
                (struct device){.mb_per_s = 1, .failing_write_back = failing, .error = errors[i]};
            assert_int_equal(bulk_write(&b, 0, buffer, MIB, 0, NULL), loses ? errors[i] : 0);
            assert_int_equal(b.lost, loses);
        }
    }
}

static void only_network_mounts_are_not_paced(void **state)
{
    static const struct {
        uint32_t type;
        bool paced;
    } mounts[] = {{NFS_SUPER_MAGIC, false}, {CIFS_SUPER_MAGIC, false}, {SMB2_SUPER_MAGIC, false},
                  {EXT4_SUPER_MAGIC, true}, {BTRFS_SUPER_MAGIC, true}, {FUSE_SUPER_MAGIC, true}};

    (void)state;
    for (size_t i = 0; i < sizeof mounts / sizeof *mounts; i++) {
        device = (struct device){.mb_per_s = 1, .type = mounts[i].type, .reads_ahead = true};
        assert_int_equal(bulk_write(&(struct bulk){0}, 0, buffer, 4096, 0, NULL), 0);
        assert_int_equal(device.type_queries, 0);
        assert_int_equal(bulk_write(&(struct bulk){0}, 0, buffer, MIB, 0, NULL), 0);
        assert_int_equal(device.requested, mounts[i].paced ? MIB : 0);

        device.requested = 0;
        assert_int_equal(bulk_read(&(struct bulk){.end = MIB}, 0, buffer, MIB, 0), MIB);
        assert_int_equal(device.requested, mounts[i].paced ? MIB : 2 * BULK_PIECE_BYTES_MIN);
        assert_int_equal(device.type_queries, 2);
    }
}

int main(void)
{
    static struct os_table table;
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_device_is_kept_busy_with_a_short_queue),
        cmocka_unit_test(a_reader_lets_the_queue_empty_at_short_intervals),
        cmocka_unit_test(a_reader_requests_every_byte_first_wherever_it_starts),
        cmocka_unit_test(a_distant_file_system_gets_large_pieces),
        cmocka_unit_test(a_slow_sender_causes_no_bursts),
        cmocka_unit_test(every_failed_write_back_is_reported),
        cmocka_unit_test(only_network_mounts_are_not_paced),
    };

    table = os_real;
    table.clock_mono_ns = fake_clock;
    table.prefetch = request;
    table.write_back = fake_write_back;
    table.pread = fake_pread;
    table.pwrite = fake_pwrite;
    os_install(&table);
    return cmocka_run_group_tests(tests, NULL, NULL);
}
