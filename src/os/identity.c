/* identity: the model disk of the tests has no devices or birth times, so these calls are not in
 * its table. */
#include "os/identity.h"

#include <errno.h>
#include <inttypes.h>
#include <linux/magic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/statfs.h>
#include <sys/sysmacros.h>

#include "os/os.h"

#define ZFS_SUPER_MAGIC 0x2fc12fc1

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

bool os_is_link(const char *path)
{
    struct stat st;

    return lstat(path, &st) == 0 && S_ISLNK(st.st_mode);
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

static int device_at(const char *path, uint64_t *device)
{
    struct statx st;
    int r = examine(path, STATX_INO, &st);

    *device = r == 0 ? device_of(&st) : 0;
    return r;
}

/* Cuts a real path down to its highest directory for which `number_of` gives the same. */
static int find_top(char *path, int (*number_of)(const char *path, uint64_t *number))
{
    uint64_t own = 0, above = 0;
    int r = number_of(path, &own);

    while (r == 0 && path[1] != '\0') {
        char *slash = strrchr(path, '/');
        char *end = slash == path ? slash + 1 : slash;
        char cut = *end;

        *end = '\0';
        r = number_of(path, &above);
        if (r == 0 && above != own) {
            *end = cut;
            break;
        }
    }
    return r;
}

/* Two new file systems can have equal roots, but only one has its root this far up the path. */
static int name_by_top(const char *path, uint32_t type, char out[OS_DISK_NAME_BYTES])
{
    struct os_origin origin;
    char *top = realpath(path, NULL);

    if (top == NULL) {
        return -errno;
    }
    int r = find_top(top, device_at);
    r = r != 0 ? r : os_origin_of(top, &origin);
    if (r == 0) {
        (void)snprintf(out, OS_DISK_NAME_BYTES, "%" PRIx32 " %" PRIu64 " %" PRIu64 " %zu", type,
                       origin.inode, origin.born_ns, strlen(top));
    }
    free(top);
    return r;
}

int os_space_of(const char *path, uint64_t *space)
{
    struct os_stat st;
    struct os_disk disk;
    int r = os_stat(path, &st);

    if (r == 0) {
        *space = os_disk(path, &disk) == 0 && disk.pool != 0 ? disk.pool : st.device;
    }
    return r;
}

int os_cut_to_mount_point(char *path)
{
    return find_top(path, os_space_of);
}

bool os_is_on_overlay(const char *path)
{
    struct statfs fs;
    uint64_t own = 0, root = 0;

    if (statfs(path, &fs) != 0) {
        return false;
    }
    return fs.f_type == OVERLAYFS_SUPER_MAGIC ||
           (fs.f_type == FUSE_SUPER_MAGIC && device_at(path, &own) == 0 &&
            device_at("/", &root) == 0 && own == root);
}

int os_disk_name(const char *path, char out[OS_DISK_NAME_BYTES])
{
    struct statfs fs;
    uint64_t id = 0;

    if (statfs(path, &fs) != 0) {
        return -errno;
    }
    uint32_t type = (uint32_t)fs.f_type;
    switch (type) {
    case EXT4_SUPER_MAGIC: /* its f_fsid comes from its UUID */
        memcpy(&id, &fs.f_fsid, sizeof id);
        break;
    case XFS_SUPER_MAGIC: /* theirs can change with the device number, or at an import */
    case BTRFS_SUPER_MAGIC:
    case F2FS_SUPER_MAGIC:
    case ZFS_SUPER_MAGIC:
        return name_by_top(path, type, out);
    default:
        break;
    }
    (void)snprintf(out, OS_DISK_NAME_BYTES, "%" PRIx32 " %" PRIx64, type, id);
    return 0;
}
