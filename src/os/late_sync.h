/* late_sync: makes many small files durable with one syncfs instead of an fsync each. It is for a
 * tree that nothing names until late_sync_finish has returned 0.
 *
 * syncfs also flushes other programs' writes, so the first few files are synced singly. So are all
 * where it would miss a write error: on file systems that are not known to report one, which
 * includes network mounts, and before Linux 5.8. */
#ifndef OS_LATE_SYNC_H
#define OS_LATE_SYNC_H

#include <stdbool.h>
#include <stdint.h>

#include "base/err.h"

/* While it is zeroed, every file is synced singly. */
struct late_sync {
    bool open;
    int fd;
    uint64_t device, small_files;
};

/* Call it before the first write: syncfs reports only errors from then on. */
void late_sync_begin(struct late_sync *s, const char *directory);
/* Syncs a file of this size now, or leaves it for the end. Both return 0 or a negative errno. */
int late_sync_file(struct late_sync *s, int fd, uint64_t size) MUST_CHECK;
int late_sync_finish(const struct late_sync *s) MUST_CHECK;
void late_sync_close(struct late_sync *s);

#endif
