/* identity: the model disk of the tests has no devices or birth times, so these calls are not in
 * its table. */
#include "os/identity.h"

#include <errno.h>
#include <sys/stat.h>
#include <sys/sysmacros.h>

#include "os/os.h"

static int examine(const char *path, unsigned fields, struct statx *out)
{
    return statx(AT_FDCWD, path, 0, fields, out) == 0 ? 0 : -errno;
}

int os_origin_of(const char *path, struct os_origin *out)
{
    struct statx st;
    int r = examine(path, STATX_INO | STATX_BTIME, &st);

    *out = (struct os_origin){.inode = r == 0 ? st.stx_ino : 0};
    if (r == 0 && (st.stx_mask & STATX_BTIME) != 0) {
        out->born_ns = (uint64_t)st.stx_btime.tv_sec * NS_PER_S + st.stx_btime.tv_nsec;
    }
    return r;
}

static uint64_t device_of(const struct statx *st)
{
    return makedev(st->stx_dev_major, st->stx_dev_minor);
}

struct os_file_id os_file_id_of(const char *path, int fd)
{
    struct statx named, opened;

    if (examine(path, STATX_INO, &named) != 0) {
        return (struct os_file_id){0};
    }
    bool by_fd = fd >= 0 && statx(fd, "", AT_EMPTY_PATH, STATX_INO, &opened) == 0;
    return (struct os_file_id){.known = true,
                               .device = device_of(&named),
                               .inode = by_fd ? opened.stx_ino : named.stx_ino};
}

/* This runs after every commit. Once a file's times have been asked for, as by stat, the kernel
 * records a precise time at the next write, which then costs an update of the inode. */
bool os_is_displaced(const char *path, const struct os_file_id *id)
{
    struct statx st;

    if (!id->known) {
        return false;
    }
    int r = examine(path, STATX_INO, &st);
    return r == 0 ? st.stx_ino != id->inode || device_of(&st) != id->device
                  : r == -ENOENT || r == -ENOTDIR;
}
