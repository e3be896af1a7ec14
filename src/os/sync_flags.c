/* Sets and verifies the inode flags for synchronous writes. */
#include "os/sync_flags.h"

#include <errno.h>
#include <linux/fs.h>
#include <stdio.h>
#include <sys/ioctl.h>

#include "os/os.h"

#define DIRECTORY_FLAGS (FS_SYNC_FL | FS_DIRSYNC_FL)
#define OPEN_DIRECTORY  (O_RDONLY | O_DIRECTORY)
#define PATH_BYTES      1024

static int join(char out[PATH_BYTES], const char *parent, const char *name)
{
    return snprintf(out, PATH_BYTES, "%s/%s", parent, name) < PATH_BYTES ? 0 : -ENAMETOOLONG;
}

static int require_flags(const char *path, int open_flags, int wanted)
{
    int flags = 0;
    int fd = os_open(path, open_flags, 0600);

    if (fd < 0) {
        return fd;
    }
    int r = ioctl(fd, FS_IOC_GETFLAGS, &flags) == 0 ? 0 : -errno;
    (void)os_close(fd);
    return r == 0 && (flags & wanted) != wanted ? -EOPNOTSUPP : r;
}

static int set_below(void *parent, const char *name)
{
    char path[PATH_BYTES];
    int flags = 0;
    int r = join(path, parent, name);
    int fd = r != 0 ? r : os_open(path, OPEN_DIRECTORY, 0);

    if (fd < 0) {
        return fd == -ENOTDIR ? 0 : fd;
    }
    r = ioctl(fd, FS_IOC_GETFLAGS, &flags) == 0 ? 0 : -errno;
    if (r == 0 && (flags & DIRECTORY_FLAGS) != DIRECTORY_FLAGS) {
        flags |= DIRECTORY_FLAGS;
        r = ioctl(fd, FS_IOC_SETFLAGS, &flags) == 0 ? os_fsync(fd) : -errno;
    }
    (void)os_close(fd);
    return r != 0 ? r : os_list(path, set_below, path);
}

int os_make_tree_synchronous(const char *path)
{
    char root[PATH_BYTES], directory[PATH_BYTES], file[PATH_BYTES];

    if (join(root, path, "") != 0 || join(directory, path, "probe") != 0 ||
        join(file, directory, "file") != 0) {
        return -ENAMETOOLONG;
    }
    int r = set_below(root, ".");
    r = r != 0 ? r : os_mkdir_exist_ok(directory, 0700);
    r = r != 0 ? r : require_flags(directory, OPEN_DIRECTORY, DIRECTORY_FLAGS);
    r = r != 0 ? r : require_flags(file, O_RDWR | O_CREAT, FS_SYNC_FL);
    (void)os_unlink(file);
    (void)os_rmdir(directory);
    return r == -ENOTTY ? -EOPNOTSUPP : r;
}
