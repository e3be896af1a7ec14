/* Every rename and fdatasync of the process comes through here, from any thread. */
#include "events/engine/part_sync.h"

#include <errno.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/log.h"
#include "base/slice.h"
#include "base/thread.h"
#include "events/engine/engine_protocol.h"
#include "os/bulk.h"
#include "os/file.h"
#include "os/os.h"

#define SYNCS_MAX 6 /* at a time; a part has hundreds of files */

static struct {
    pthread_mutex_t lock;
    pthread_cond_t ended;
    unsigned running;
} syncs = {PTHREAD_MUTEX_INITIALIZER, PTHREAD_COND_INITIALIZER, 0};

/* Where the last component starts. ClickHouse ends the paths of directories with a slash. */
static size_t name_start(const char *path)
{
    size_t n = strlen(path);

    while (n > 0 && path[n - 1] == '/') {
        n--;
    }
    while (n > 0 && path[n - 1] != '/') {
        n--;
    }
    return n;
}

/* An inserted part replaces nothing, and run_owner.c syncs its name. */
static bool replaces_parts(const char *path)
{
    struct slice name = slice_cstr(path + name_start(path));

    return slice_starts(name, SLICE("tmp_")) && !slice_starts(name, SLICE("tmp_insert_"));
}

int part_sync_rename(const char *from, const char *to)
{
    char dir[OS_PATH_BYTES];
    int r = os_rename_unhooked(from, to);

    if (r != 0 || !replaces_parts(from)) {
        return r;
    }
    int length = (int)name_start(to);
    (void)snprintf(dir, sizeof dir, "%.*s%s", length, to, length == 0 ? "." : "");
    r = os_sync_dir(dir);
    if (r != 0) {
        log_line(LOG_ERROR, "engine", "cannot sync %s: %s", dir, strerror(-r));
        _exit(ENGINE_EXIT_SYNC);
    }
    return 0;
}

/* One large file at a time. This and sync_in_turn return 0 or a negative errno. */
static int write_back_in_turn(int fd)
{
    static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
    struct bulk writer = {0};
    struct os_stat file;

    if (os_fstat(fd, &file) != 0 || !S_ISREG(file.mode) || file.size < BULK_PIECE_BYTES_MIN) {
        return 0;
    }
    mutex_lock(&lock);
    int r = bulk_write_back(&writer, fd, file.size);
    mutex_unlock(&lock);
    return r;
}

static int sync_in_turn(int fd)
{
    mutex_lock(&syncs.lock);
    while (syncs.running == SYNCS_MAX) {
        cond_wait(&syncs.ended, &syncs.lock);
    }
    syncs.running++;
    mutex_unlock(&syncs.lock);

    int r = os_fdatasync_unhooked(fd) == 0 ? 0 : -errno;

    mutex_lock(&syncs.lock);
    syncs.running--;
    cond_signal(&syncs.ended);
    mutex_unlock(&syncs.lock);
    return r;
}

int part_sync_fdatasync(int fd)
{
    int r = write_back_in_turn(fd);

    if (r == 0) {
        r = sync_in_turn(fd);
    }
    if (r != 0) {
        errno = -r;
        return -1;
    }
    return 0;
}
