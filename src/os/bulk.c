/* The size of a piece follows the measured time for one piece, averaged over a round of several.
 * The quickest round stands for the latency of the device, which smaller pieces cannot remove. Only
 * the time beyond it counts as queueing, so a distant but fast file system still gets large pieces.
 *
 * The time includes the caller's own work. A slow sender therefore gets small pieces and causes no
 * bursts, and transfers that share a disk shrink each other's pieces. */
#include "os/bulk.h"

#include <errno.h>
#include <sys/param.h>
#include <sys/statfs.h>

#include "base/ensure.h"
#include "os/os.h"

#define ROUND_PIECES    8
#define GROW_BELOW_NS   UINT64_C(1200000)
#define SHRINK_ABOVE_NS UINT64_C(3000000)
#define DRAIN_EVERY_NS  (25 * NS_PER_MS)
#define SEEK_BYTES      (UINT64_C(16) << 10) /* what one more request to the disk counts as */

/* FUSE and cluster file systems may be on a local disk, so they do not count. */
static bool is_network_mount(int fd)
{
    static const uint32_t types[] = {
        0x00006969, /* NFS */
        0xFF534D42, /* SMB 1 */
        0xFE534D42, /* SMB 2 and 3 */
        0x00C36400, /* CephFS */
        0x0BD00BD0, /* Lustre */
        0x5346414F, /* OpenAFS */
        0x6B414653, /* kAFS */
    };
    struct statfs fs;

    if (fstatfs(fd, &fs) != 0) {
        return false;
    }
    for (size_t i = 0; i < sizeof types / sizeof *types; i++) {
        if ((uint32_t)fs.f_type == types[i]) {
            return true;
        }
    }
    return false;
}

/* Finding the type can take a round trip, so it is done once, and never for a small file. */
static bool is_paced(struct bulk *b, int fd, uint64_t offset)
{
    if (b->mount == BULK_MOUNT_UNKNOWN && offset >= BULK_PIECE_BYTES_MIN) {
        b->mount = is_network_mount(fd) ? BULK_MOUNT_NETWORK : BULK_MOUNT_LOCAL;
    }
    return b->mount != BULK_MOUNT_NETWORK;
}

static uint64_t piece_bytes(const struct bulk *b)
{
    return BULK_PIECE_BYTES_MIN << b->doublings;
}

/* Pieces are aligned, because the kernel writes back and drops only whole folios. */
static uint64_t piece_end(const struct bulk *b, uint64_t offset)
{
    return offset - offset % piece_bytes(b) + piece_bytes(b);
}

static void resize(struct bulk *b, uint64_t piece_ns)
{
    if (b->piece_ns_min == 0 || piece_ns < b->piece_ns_min) {
        b->piece_ns_min = piece_ns;
    }
    uint64_t queued_ns = piece_ns - b->piece_ns_min;
    if (queued_ns < GROW_BELOW_NS && piece_bytes(b) < BULK_PIECE_BYTES_MAX) {
        b->doublings++;
    }
    for (; queued_ns > SHRINK_ABOVE_NS && b->doublings > 0; queued_ns /= 2) {
        b->doublings--;
    }
}

static void end_round_if_complete(struct bulk *b)
{
    uint64_t pieces = b->round_bytes / piece_bytes(b);

    if (pieces >= ROUND_PIECES) {
        resize(b, (os_clock_mono_ns() - b->round_start_ns) / pieces);
        b->round_bytes = 0;
    }
}

/* Call before the disk is given `bytes` more. */
static void measure(struct bulk *b, uint64_t bytes)
{
    end_round_if_complete(b);
    if (b->round_bytes == 0) {
        b->round_start_ns = os_clock_mono_ns();
    }
    b->round_bytes += bytes;
}

/* ---- reading ---- */

/* Linux throttles a device's writes, down to one at a time, while no read in 100 ms completes
 * within `wbt_lat_usec` (2 ms). A reader that always has a piece queued causes that by itself. So
 * at intervals it uses up what it has requested, and its next request finds the queue empty.
 *
 * This happens between rounds, because the extra round trip must not count as queueing. */
static bool is_draining(struct bulk *b, uint64_t offset)
{
    uint64_t now_ns = os_clock_mono_ns();

    end_round_if_complete(b);
    if (b->round_bytes > 0 || now_ns - b->drained_ns < DRAIN_EVERY_NS) {
        return false;
    }
    if (offset < b->started) {
        return true;
    }
    b->drained_ns = now_ns;
    return false;
}

/* Requests the piece at `offset` and the next one. Reads then never miss the cache, so the kernel
 * does not start its own read-ahead, whose size ignores the speed of the disk. */
static void prefetch(struct bulk *b, int fd, uint64_t offset)
{
    uint64_t to = piece_end(b, offset) + piece_bytes(b);
    bool jumped =
        offset == 0 || offset > b->started || offset + 2 * BULK_PIECE_BYTES_MAX < b->started;

    if (jumped) {
        b->started = offset;
    }
    if (b->end != 0) {
        to = MIN(to, b->end);
    }
    if (to > b->started && !is_draining(b, offset)) {
        measure(b, to - b->started);
        (void)os_prefetch(fd, b->started, to - b->started);
        b->started = to;
    }
}

int64_t bulk_read(struct bulk *b, int fd, void *p, size_t n, uint64_t offset)
{
    size_t done = 0;

    while (done < n) {
        uint64_t at = offset + done;
        size_t want = n - done;

        if (is_paced(b, fd, at)) {
            want = MIN(want, piece_end(b, at) - at);
            prefetch(b, fd, at);
            if (at < b->started) { /* a drain can end inside a piece that has just grown */
                want = MIN(want, b->started - at);
            }
        }
        int64_t got = os_pread_full(fd, (char *)p + done, want, at);
        if (got < 0) {
            return got;
        }
        done += (size_t)got;
        if ((size_t)got < want) {
            break;
        }
    }
    if (b->uncached && done > 0) {
        (void)os_drop_range(fd, offset, done);
    }
    return (int64_t)done;
}

/* ---- writing ---- */

struct bulk bulk_uncached_from(uint64_t offset)
{
    return (struct bulk){.uncached = true, .started = offset, .awaited = offset};
}

bool bulk_write_back_failed(int result)
{
    bool unsupported = result == -ENOSYS || result == -EINVAL || result == -EOPNOTSUPP ||
                       result == -ESPIPE || result == -EBADF;

    return result < 0 && !unsupported;
}

/* Starts the next piece, which ends at `to`, and waits for the one before it. */
static int write_back_piece(struct bulk *b, int fd, uint64_t to, uint64_t dirty_bytes)
{
    uint64_t previous = b->awaited, from = b->started;

    ensure(previous <= from && from < to);
    b->awaited = from;
    b->started = to;
    if (!is_paced(b, fd, to)) {
        return 0;
    }
    measure(b, dirty_bytes);
    int r = os_write_back(fd, from, to - from, false);
    if (r == 0 && previous < from) {
        r = os_write_back(fd, previous, from - previous, true);
        if (b->uncached) {
            (void)os_drop_range(fd, previous, from - previous);
        }
    }
    if (bulk_write_back_failed(r)) {
        b->lost = true;
        return r;
    }
    return 0;
}

int bulk_write_back(struct bulk *b, int fd, uint64_t end)
{
    int r = 0;

    while (r == 0 && piece_end(b, b->started) <= end) {
        uint64_t to = piece_end(b, b->started);

        r = write_back_piece(b, fd, to, to - b->started);
    }
    return r;
}

int bulk_write_back_page(struct bulk *b, int fd, uint64_t offset, size_t n)
{
    if (offset < b->page_end) {
        b->started = b->awaited = 0;
    }
    b->page_bytes += offset == b->page_end ? n : n + SEEK_BYTES;
    b->page_end = offset + n;
    if (b->page_bytes < piece_bytes(b)) {
        return 0;
    }
    uint64_t dirty_bytes = b->page_bytes;
    b->page_bytes = 0;
    return write_back_piece(b, fd, b->page_end, dirty_bytes);
}

int bulk_write(struct bulk *b, int fd, const void *p, size_t n, uint64_t offset, size_t *written)
{
    size_t done = 0;
    int r = 0;

    while (r == 0 && done < n) {
        uint64_t at = offset + done;
        size_t want = n - done, put = 0;

        if (is_paced(b, fd, at)) {
            want = MIN(want, piece_end(b, at) - at);
        }
        r = os_pwrite_all(fd, (const char *)p + done, want, at, &put);
        done += put;
        if (r == 0) {
            r = bulk_write_back(b, fd, offset + done);
        }
    }
    if (written != NULL) {
        *written = done;
    }
    return r;
}
