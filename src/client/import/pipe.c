/* The copy holds users' data, so it loses its name before anything is written to it. */
#include "client/import/pipe.h"

#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "os/file.h"
#include "os/os.h"

/* Returns a descriptor or -errno. Not every file system has O_TMPFILE. */
static int open_in(const char *folder)
{
    char path[OS_PATH_BYTES];
    uint64_t suffix = 0;
    int r = os_random(&suffix, sizeof suffix);

    if (r < 0) {
        return r;
    }
    if (snprintf(path, sizeof path, "%s/tallyman-%016" PRIx64, folder, suffix) >=
        (int)sizeof path) {
        return -ENAMETOOLONG;
    }
    int fd = os_open(path, O_RDWR | O_CREAT | O_EXCL, 0600);
    r = fd < 0 ? 0 : os_unlink(path);
    if (r < 0) {
        (void)os_close(fd);
    }
    return r < 0 ? r : fd;
}

/* Tries the folders that SQLite tries for repeats.c. *folder is the last one tried. */
static int open_temporary(const char **folder)
{
    const char *const folders[] = {getenv("TMPDIR"), "/var/tmp", "/tmp"};
    int fd = -ENOENT;

    for (size_t i = 0; fd < 0 && i < sizeof folders / sizeof *folders; i++) {
        if (folders[i] != nullptr && folders[i][0] != '\0') {
            *folder = folders[i];
            fd = open_in(*folder);
        }
    }
    return fd;
}

int import_pipe_copy(int fd, const char *name, int *copy, struct err *e)
{
    const char *folder = "";
    char bytes[65536];
    int64_t count = 0;
    int out = open_temporary(&folder), r = out < 0 ? out : 0;

    for (uint64_t offset = 0; r == 0 && (count = os_read(fd, bytes, sizeof bytes)) > 0;) {
        r = os_pwrite_all(out, bytes, (size_t)count, offset, nullptr);
        offset += (uint64_t)count;
    }
    if (r == 0 && count == 0) {
        *copy = out;
        return 0;
    }
    if (out >= 0) {
        (void)os_close(out);
    }
    return r == 0
               ? err_os(e, (int)count, "read", name)
               : err_set(e, ERR_IO,
                         "cannot copy %.100s to a temporary file in %.100s (%s); set TMPDIR to a "
                         "folder with enough free space, or import a named file",
                         name, folder, strerror(-r));
}
