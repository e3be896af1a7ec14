/* A count reads the whole backlog, so the pause after it grows with its duration. */
#include "files/ingest/pending.h"

#include "base/ensure.h"
#include "base/log.h"
#include "base/thread.h"
#include "os/os.h"
#include "store/disk_reserve.h"

#define FIRST_COUNT_WAIT_NS (5 * NS_PER_S)
#define PAUSE_FACTOR        50
#define PAUSE_NS_MIN        (250 * NS_PER_MS)
#define PAUSE_NS_MAX        (30 * NS_PER_S)
#define IDLE_PAUSE_NS       (10 * NS_PER_S) /* a retry or a new destination can add copies too */

void pending_init(struct pending *p, struct room *room, struct uploads *uploads)
{
    *p = (struct pending){
        .room = room,
        .counter = {.data = room->data, .uploads = uploads, .unindexed = {.incomplete = true}},
        .total = {.bytes = disk_reserve_files().bytes}}; /* the last run's, until it is counted */
    mutex_init(&p->lock);
    cond_init(&p->changed);
    room_set_pending(room, p->total);
}

void pending_destroy(struct pending *p)
{
    ensure(!p->running);
    buf_free(&p->counter.unindexed.ids);
    buf_free(&p->recent_files.ids);
    cond_destroy(&p->changed);
    mutex_destroy(&p->lock);
}

void pending_wait(struct pending *p)
{
    bool in_time = true;

    mutex_lock(&p->lock);
    while (p->first_count_deadline_ns != 0 && in_time) {
        in_time = cond_wait_until(&p->changed, &p->lock, p->first_count_deadline_ns);
    }
    mutex_unlock(&p->lock);
}

unsigned pending_copies_of(struct pending *p, const struct upload_info *info)
{
    struct buf cache = {0};
    unsigned copies = 0;

    if (!info->is_part && !room_copies_of(p->room, info->id, &copies)) {
        copies = copies_of_project(p->room->data, slice_cstr(info->project), &cache);
    }
    buf_free(&cache);
    return copies;
}

void pending_add(struct pending *p, const struct upload_info *info)
{
    unsigned copies = pending_copies_of(p, info);

    if (copies == 0) {
        return;
    }
    mutex_lock(&p->lock);
    if (p->total.bytes == 0) {
        cond_broadcast(&p->changed); /* ends the idle pause */
    }
    unindexed_add(&p->recent_files, info->id);
    copies_add_new(&p->recent, copies, info->size);
    copies_add_new(&p->total, copies, info->size);
    room_set_pending(p->room, p->total);
    mutex_unlock(&p->lock);
}

/* ---- the thread, which holds the lock except while it counts or waits ---- */

static int recount(struct pending *p, struct err *e)
{
    struct unindexed *list = &p->counter.unindexed;
    struct room_pending counted;

    for (size_t at = 0; at < p->recent_files.ids.len; at += COPIES_ID_SIZE) {
        unindexed_add(list, p->recent_files.ids.ptr + at);
    }
    list->incomplete = list->incomplete || p->recent_files.incomplete;
    buf_free(&p->recent_files.ids);
    p->recent_files = (struct unindexed){0};
    p->recent = (struct room_pending){0};

    mutex_unlock(&p->lock);
    int r = copies_count(&p->counter, &counted, e);
    mutex_lock(&p->lock);

    if (r == 0) {
        p->total = counted;
        p->total.bytes += p->recent.bytes;
        p->total.inodes += p->recent.inodes;
        p->total.outgoing_bytes += p->recent.outgoing_bytes;
        room_set_pending(p->room, p->total);
    }
    p->first_count_deadline_ns = 0;
    cond_broadcast(&p->changed);
    return r;
}

static void pause_after_count(struct pending *p, uint64_t began_ns)
{
    uint64_t now_ns = os_clock_mono_ns();
    uint64_t pause_ns = PAUSE_NS_MIN + (now_ns - began_ns) * PAUSE_FACTOR;
    uint64_t due_ns = now_ns + (pause_ns < PAUSE_NS_MAX ? pause_ns : PAUSE_NS_MAX);
    bool early = true;

    while (early && !atomic_load(&p->counter.stop)) {
        uint64_t idle_ns = p->total.bytes == 0 ? IDLE_PAUSE_NS : 0;

        early = cond_wait_until(&p->changed, &p->lock, due_ns + idle_ns);
    }
}

static void *run(void *ctx)
{
    struct pending *p = ctx;
    int previous = 0;

    mutex_lock(&p->lock);
    do {
        uint64_t began_ns = os_clock_mono_ns();
        struct err e = {0};
        int r = recount(p, &e);

        if (r != 0 && r != previous && r != ERR_NOT_READY) {
            log_line(LOG_WARN, "artifact",
                     "cannot count the undelivered files, so their space stays reserved: %s",
                     e.text);
        }
        previous = r;
        pause_after_count(p, began_ns);
    } while (!atomic_load(&p->counter.stop));
    mutex_unlock(&p->lock);
    return NULL;
}

int pending_start(struct pending *p, struct err *e)
{
    ensure(!p->running);
    atomic_store(&p->counter.stop, false);
    mutex_lock(&p->lock);
    int r = thread_start(&p->thread, "file-copies", run, p);
    p->running = r == 0;
    p->first_count_deadline_ns = r == 0 ? os_clock_mono_ns() + FIRST_COUNT_WAIT_NS : 0;
    mutex_unlock(&p->lock);
    if (r != 0) {
        return err_set(e, ERR_NO_MEMORY, "cannot start counting undelivered files (errno %d)", -r);
    }
    return 0;
}

void pending_stop(struct pending *p)
{
    if (!p->running) {
        return;
    }
    mutex_lock(&p->lock);
    atomic_store(&p->counter.stop, true);
    cond_broadcast(&p->changed);
    mutex_unlock(&p->lock);
    thread_join(p->thread);
    p->running = false;
}
