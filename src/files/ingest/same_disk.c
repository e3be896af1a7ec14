/* Uploads must continue while a network destination is down, and stat can then block forever. So
 * each stat runs on a thread that can be left behind, with at most one for a directory. */
#include "files/ingest/same_disk.h"

#include <stdlib.h>
#include <string.h>

#include "base/text.h"
#include "base/thread.h"
#include "os/identity.h"
#include "os/os.h"

#define ENTRIES_MAX 256
#define WAIT_NS     (2 * NS_PER_S)
#define REUSE_NS    (10 * NS_PER_S)

struct entry {
    char *directory; /* NULL: unused */
    uint64_t data_space;
    uint64_t started_ns;
    bool probing; /* a thread is reading the members above */
    bool same;
};

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static pthread_once_t once = PTHREAD_ONCE_INIT;
static pthread_cond_t probed;
static struct entry entries[ENTRIES_MAX];

static void init(void)
{
    cond_init(&probed);
}

static void *probe(void *ctx)
{
    struct entry *entry = ctx;
    uint64_t space = 0;
    int r = os_space_of(entry->directory, &space);

    mutex_lock(&lock);
    /* A missing directory's parent is no guide: it may be the mount point of an absent disk. */
    if (r == 0) {
        entry->same = space == entry->data_space;
    }
    entry->probing = false;
    cond_broadcast(&probed);
    mutex_unlock(&lock);
    return NULL;
}

static void start_probe(struct entry *entry, const char *data)
{
    pthread_t thread;

    if (os_space_of(data, &entry->data_space) != 0) {
        return;
    }
    if (thread_start(&thread, "same-disk", probe, entry) == 0) {
        (void)pthread_detach(thread);
        entry->probing = true;
        entry->started_ns = os_clock_mono_ns();
    }
}

/* A new directory replaces the oldest entry. NULL if that is impossible. */
static struct entry *find_or_add(struct slice directory)
{
    struct entry *oldest = NULL;

    for (struct entry *entry = entries; entry < entries + ENTRIES_MAX; entry++) {
        if (entry->directory != NULL && slice_eq(slice_cstr(entry->directory), directory)) {
            return entry;
        }
        if (!entry->probing && (oldest == NULL || entry->started_ns < oldest->started_ns)) {
            oldest = entry;
        }
    }
    if (oldest == NULL) {
        return NULL;
    }
    free(oldest->directory);
    *oldest = (struct entry){.directory = text_duplicate(directory)};
    return oldest->directory != NULL ? oldest : NULL;
}

bool same_disk(const char *data, struct slice directory)
{
    if (directory.len == 0) {
        return false;
    }
    (void)pthread_once(&once, init);
    mutex_lock(&lock);
    struct entry *entry = find_or_add(directory);
    bool same = false;

    if (entry != NULL) {
        bool outdated = entry->started_ns == 0 || os_clock_mono_ns() - entry->started_ns > REUSE_NS;
        bool in_time = true;

        if (outdated && !entry->probing) {
            start_probe(entry, data);
        }
        while (entry->probing && in_time) {
            in_time = cond_wait_until(&probed, &lock, entry->started_ns + WAIT_NS);
        }
        same = entry->same;
    }
    mutex_unlock(&lock);
    return same;
}
