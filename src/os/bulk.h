/* bulk: reads or writes a large file from start to end, and leaves room on the disk for commits.
 *
 * A commit waits for everything that is queued on the disk before it. So a transfer keeps at most
 * two pieces in flight, and sizes them to what the disk completes in a few milliseconds: 256 or
 * 512 KiB on a basic cloud volume, and several MiB on a local SSD. A reader also lets its requests
 * drain at intervals, or the kernel would throttle the writes of commits.
 *
 * A network mount is not paced. No commit waits there, and two pieces cannot fill a distant link.
 *
 * Nothing here makes data durable; a writer still syncs. All calls block. */
#ifndef OS_BULK_H
#define OS_BULK_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "base/err.h"

#define BULK_PIECE_BYTES_MIN (UINT64_C(128) << 10)
#define BULK_PIECE_BYTES_MAX (UINT64_C(4) << 20)

/* One transfer in one direction. Zeros are a valid start. A reader may reuse it for other ranges
 * and files, and keeps the size of its pieces that way. */
struct bulk {
    /* Set by the caller. */
    bool uncached; /* finished pieces leave the page cache, except unpaced writes */
    uint64_t end;  /* a reader prefetches nothing from this offset on; 0: no limit */

    /* A write-back has failed. The kernel reports lost pages only once, so a later sync may succeed
     * without them: treat this as a failed sync. */
    bool lost;

    enum { BULK_MOUNT_UNKNOWN, BULK_MOUNT_LOCAL, BULK_MOUNT_NETWORK } mount;

    uint64_t started;   /* the disk was given everything below this offset */
    uint64_t awaited;   /* a writer has waited for everything below this offset */
    unsigned doublings; /* of BULK_PIECE_BYTES_MIN, for the size of a piece */
    uint64_t round_start_ns, round_bytes;
    uint64_t piece_ns_min; /* the time for one piece in the quickest round; 0: no round yet */
    uint64_t drained_ns;   /* when a reader last had no request in flight */
    uint64_t page_end;     /* of the last scattered page */
    uint64_t page_bytes;   /* the cost of the scattered pages since `started` */
};

/* As os_pread_full. */
int64_t bulk_read(struct bulk *b, int fd, void *p, size_t n, uint64_t offset) MUST_CHECK;

/* As os_pwrite_all, followed by bulk_write_back. `lost` tells which of the two failed. */
int bulk_write(struct bulk *b, int fd, const void *p, size_t n, uint64_t offset,
               size_t *written) MUST_CHECK;

/* Sends the whole pieces below `end`, which are already written, to the disk. Returns 0, or sets
 * `lost` and returns a negative errno. */
int bulk_write_back(struct bulk *b, int fd, uint64_t end) MUST_CHECK;

/* The same for scattered pages, mostly in ascending order. Call it after writing each. */
int bulk_write_back_page(struct bulk *b, int fd, uint64_t offset, size_t n) MUST_CHECK;

/* A transfer that continues a file which is synced up to `offset`, and does not cache it. */
struct bulk bulk_uncached_from(uint64_t offset);

/* Whether a result of os_write_back means that pages may be lost. */
bool bulk_write_back_failed(int result);

#endif
