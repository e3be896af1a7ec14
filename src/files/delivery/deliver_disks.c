/* deliver_disks: notices that the disk of a directory destination was replaced, and has its
 * packages checked as after a restore (recheck.h).
 *
 * A thread examines all directories once in each backoff_ms, because a dead mount can block for
 * ever. The loop marks the packages before it records the new disk, so a crash repeats the marking.
 * An empty directory on another disk may only lack its mount, so it holds its project instead. */
#include <stdio.h>
#include <stdlib.h>

#include "base/log.h"
#include "base/thread.h"
#include "files/delivery/deliver_internal.h"
#include "files/package/delivery_reader.h"
#include "files/package/recheck.h"
#include "os/os.h"
#include "store/known_disks.h"
#include "store/sql.h"
#include "store/store.h"

constexpr int STOP_POLL_MS = 10;
constexpr int64_t HOLD_ROUNDS = 3; /* each round ends or renews a hold, unless its thread hangs */
constexpr int64_t HOLD_SLACK_MS = 10000;
#define NO_PACKAGE "" /* as the cause of those holds */

struct disk_directory {
    struct disk_directory *next;
    char project[UPLOAD_PROJECT_MAX + 1];
    enum disk_finding finding;
    struct disk_sighting disk;
    char path[];
};

static int add_directory(void *ctx, struct sqlite3_stmt *row, struct err *e)
{
    struct deliver_disks *disks = ctx;
    struct slice path = db_column(row, 1);
    struct disk_directory *dir = calloc(1, sizeof *dir + path.len + 1);

    if (dir == nullptr) {
        return err_set(e, ERR_NO_MEMORY, "out of memory for a list of directories");
    }
    delivery_reader_take(dir->project, sizeof dir->project, db_column(row, 0));
    delivery_reader_take(dir->path, path.len + 1, path);
    dir->next = disks->directories;
    disks->directories = dir;
    return 0;
}

static void free_directories(struct deliver_disks *disks)
{
    while (disks->directories != nullptr) {
        struct disk_directory *dir = disks->directories;

        disks->directories = dir->next;
        free(dir);
    }
}

static void *examine(void *ctx)
{
    struct deliver *d = ctx;

    for (struct disk_directory *dir = d->disks.directories;
         dir != nullptr && !atomic_load(&d->stop); dir = dir->next) {
        dir->finding = known_disk_sight(d->options->data, dir->path, &dir->disk);
    }
    atomic_store(&d->disks.examined, true);
    return nullptr;
}

/* After a failure, the next round tries again. deliver_retention.c logs unreadable settings. */
static void begin_round(struct deliver *d)
{
    struct deliver_disks *disks = &d->disks;
    struct sqlite3 *store = nullptr;
    struct err ignored = {};
    int r = delivery_reader_open(d->options->data, STORE_FILE, &store, &ignored);

    if (r == 0 && store != nullptr) {
        r = sql_each(store,
                     "SELECT name, directory FROM projects JOIN artifact_projects ON project = id"
                     " WHERE directory <> ''",
                     nullptr, add_directory, disks, &ignored);
    }
    sqlite3_close(store);
    disks->due_ns = os_clock_mono_ns() + (d->options->backoff_ms * NS_PER_MS);
    atomic_store(&disks->examined, false);
    disks->running = r == 0 && disks->directories != nullptr &&
                     thread_start(&disks->thread, "disks", examine, d) == 0;
    if (!disks->running) {
        free_directories(disks);
        d->news = delivery_index_release_holds_of(d->index, NO_PACKAGE) || d->news;
    }
}

/* The status then names the remedy. A waiting file does that by its own attempts. */
static int hold_idle_project(struct deliver *d, const struct disk_directory *dir, struct err *e)
{
    struct delivery_plan plan = {.package_id = NO_PACKAGE};
    char text[DELIVERY_ERROR_MAX];
    int64_t until_ms =
        deliver_now_ms() + (HOLD_ROUNDS * (int64_t)d->options->backoff_ms) + HOLD_SLACK_MS;
    bool waits = false;
    int r = delivery_index_has_waiting(d->index, dir->project, &waits, e);

    if (r == 0 && !waits) {
        memcpy(plan.project, dir->project, sizeof plan.project);
        (void)snprintf(text, sizeof text, "%.600s " DISK_OTHER_TEXT ": " DISK_REMEDY_TEXT,
                       dir->path);
        delivery_index_hold(d->index, DELIVERY_SCOPE_PROJECT, &plan, until_ms, text);
        d->news = true;
    }
    return r;
}

int deliver_disks_accept(struct deliver *d, const char *directory, const struct disk_sighting *disk,
                         struct err *e)
{
    char shown[DELIVER_SHOWN_MAX];
    int64_t packages = 0;
    int r = disk->replaced ? recheck_directory(d->index, directory, &packages, e) : 0;

    if (r == 0) {
        atomic_fetch_add(&d->disks.replacements, disk->replaced);
        known_disk_settle(d->options->data, directory, disk);
    }
    if (packages > 0) {
        deliver_shown(shown, directory);
        log_line(LOG_WARN, "deliver",
                 "%s is on a new disk; local copies to look for there, and to send again: %lld",
                 shown, (long long)packages);
    }
    return r;
}

static int end_round(struct deliver *d, struct err *e)
{
    struct deliver_disks *disks = &d->disks;
    int r = 0;

    thread_join(disks->thread);
    disks->running = false;
    d->news = delivery_index_release_holds_of(d->index, NO_PACKAGE) || d->news;
    for (struct disk_directory *dir = disks->directories; r == 0 && dir != nullptr;
         dir = dir->next) {
        r = dir->finding == DISK_OTHER ? hold_idle_project(d, dir, e)
                                       : deliver_disks_accept(d, dir->path, &dir->disk, e);
    }
    free_directories(disks);
    return r;
}

int deliver_disks_step(struct deliver *d, struct err *e)
{
    if (d->disks.running) {
        return atomic_load(&d->disks.examined) ? end_round(d, e) : 0;
    }
    if (os_clock_mono_ns() >= d->disks.due_ns) {
        begin_round(d);
    }
    return 0;
}

bool deliver_disks_stop(struct deliver *d)
{
    uint64_t end_ns = os_clock_mono_ns() + NS_PER_S;

    while (d->disks.running && !atomic_load(&d->disks.examined)) {
        if (os_clock_mono_ns() >= end_ns) {
            return false;
        }
        (void)os_poll_in(-1, STOP_POLL_MS);
    }
    if (d->disks.running) {
        thread_join(d->disks.thread);
    }
    free_directories(&d->disks);
    return true;
}
