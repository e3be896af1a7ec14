/* A change counts as seen only once the event loop has been told, so a failed post is repeated. */
#include "pipeline/watch.h"

#include <stdlib.h>

#include "files/package/delivery.h"
#include "os/file.h"
#include "os/os.h"
#include "pipeline/pipelines.h"
#include "pipeline/secrets.h"
#include "pipeline/source.h"
#include "store/paused.h"

#define CHECK_MS      1000
#define FEED_CHECK_MS 200
#define CLOCK_STEP_MS 1000
/* A commit shows only after its write is synced. The feed is therefore read at every check for this
 * long after a write, and otherwise this often. */
#define FEED_SETTLE_MS 10000

struct pipeline_watch {
    struct pipelines *all;
    bool wake_due;
    struct pipeline_key key; /* zeroed while it cannot be loaded */
    int64_t clock_offset_ms;
    uint64_t feed_written_ms, feed_read_ms, feed_stamp;
    struct position feed_head;
};

static void wake_all(void *all)
{
    pipelines_wake_all(all);
}

static void notify_artifacts(void *all)
{
    pipelines_notify(all, &artifacts_source);
}

static bool key_changed(struct pipeline_watch *w)
{
    struct pipeline_key key, before = w->key;
    bool loaded = pipeline_key_load(w->all->key_file, &key, &(struct err){0}) == 0;

    w->key = loaded ? key : (struct pipeline_key){0};
    return memcmp(&before, &w->key, sizeof before) != 0;
}

static bool resumed(struct pipeline_watch *w)
{
    struct paused sinks = {.on = true};

    if (atomic_load(&w->all->waiting_for_resume)) {
        paused_read(w->all->data, &sinks);
    }
    return !sinks.on && atomic_exchange(&w->all->waiting_for_resume, false);
}

static bool clock_stepped(struct pipeline_watch *w, uint64_t now_ms)
{
    int64_t offset_ms = (int64_t)os_clock_real_ms() - (int64_t)now_ms;
    bool stepped = llabs(offset_ms - w->clock_offset_ms) >= CLOCK_STEP_MS;

    w->clock_offset_ms = stepped ? offset_ms : w->clock_offset_ms;
    return stepped;
}

static uint64_t file_stamp(const char *data, const char *name)
{
    char path[OS_PATH_BYTES];
    struct os_stat st;

    return path_join(path, data, name, &(struct err){0}) == 0 && os_stat(path, &st) == 0
               ? st.mtime_ms + st.size + st.inode
               : 0;
}

static void check_feed(struct pipeline_watch *w, uint64_t now_ms)
{
    const char *data = w->all->data;
    uint64_t stamp = file_stamp(data, DELIVERY_FILE) + file_stamp(data, DELIVERY_FILE "-wal");
    struct position head;

    if (stamp != w->feed_stamp) {
        w->feed_stamp = stamp;
        w->feed_written_ms = now_ms;
    }
    if (now_ms - w->feed_written_ms > FEED_SETTLE_MS && now_ms - w->feed_read_ms < FEED_SETTLE_MS) {
        return;
    }
    w->feed_read_ms = now_ms;
    /* After a failure the pipelines read the feed themselves, and show the error. */
    bool failed = artifacts_source.head(w->all, NULL, &head, &(struct err){0}) != 0;
    if ((failed || position_compare(&head, &w->feed_head) != 0) &&
        http_post(w->all->server, notify_artifacts, w->all)) {
        w->feed_head = head;
    }
}

int pipeline_watch_step(struct job *job, struct err *e)
{
    struct pipeline_watch *w = JOB_STATE(job, struct pipeline_watch);
    uint64_t now_ms = os_clock_mono_ns() / NS_PER_MS;

    (void)e;
    w->all = job->env->pipelines;
    if (!atomic_load(&w->all->watched)) {
        return 0;
    }
    w->wake_due = clock_stepped(w, now_ms) || w->wake_due;
    w->wake_due = key_changed(w) || w->wake_due;
    w->wake_due = resumed(w) || w->wake_due;
    w->wake_due = w->wake_due && !http_post(w->all->server, wake_all, w->all);
    job->next_ms = CHECK_MS;
    if (atomic_load(&w->all->reads_artifacts)) {
        check_feed(w, now_ms);
        job->next_ms = FEED_CHECK_MS;
    }
    return 0;
}
