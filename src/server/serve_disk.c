/* The problem is derived from the current free space at each tick, so it clears by itself. */
#include "server/serve_disk.h"

#include <stddef.h>

#include "base/problem.h"
#include "store/disk_reserve.h"

static const struct problem_kind disk_full = {
    .code = "disk_full",
    .title = "The data directory's disk is full",
    .remedy = "Free space or grow the file system; no restart is needed. If a client is flooding a "
              "project, revoke its key. To get space back, run `tallyman project delete`, or "
              "delete the flood or "
              "old events, as docs/operations/troubleshooting.md shows.",
    .critical = true};

void serve_disk_tick(const struct store *store, bool embedded_engine)
{
    struct store_status queue = {.no_space = true};
    struct disk_reserve r;

    disk_reserve_tick();
    disk_reserve_read(&r);
    if (store != NULL) {
        store_get_status(store, &queue);
    }
    bool held = embedded_engine && r.reached;
    const char *effect = !queue.no_space ? "Events wait in the queue"
                         : held          ? "New events are refused and delivery waits"
                                         : "New events are refused";
    if (!queue.no_space && !held) {
        problem_clear(&disk_full, NULL);
    } else if (r.free_inodes < r.inodes) {
        problem_raise(&disk_full, "", "%s: %llu inodes are free, and %llu must stay free", effect,
                      (unsigned long long)r.free_inodes, (unsigned long long)r.inodes);
    } else if (r.free_bytes < r.bytes + r.margin_bytes) {
        problem_raise(&disk_full, "", "%s: %llu KiB are free, and %llu KiB must stay free", effect,
                      (unsigned long long)(r.free_bytes >> 10),
                      (unsigned long long)((r.bytes + r.margin_bytes) >> 10));
    } else {
        problem_raise(&disk_full, "",
                      "%s: the last write lacked space; if this persists, check disk quotas",
                      effect);
    }
}
