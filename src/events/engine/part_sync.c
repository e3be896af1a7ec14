/* Every rename of the process comes through here, from any thread. */
#include "events/engine/part_sync.h"

#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include "base/log.h"
#include "base/slice.h"
#include "events/engine/engine_protocol.h"
#include "os/file.h"
#include "os/os.h"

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
