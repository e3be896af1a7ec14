/* A failure to set up only means that files are synced singly. */
#include "os/late_sync.h"

#include <errno.h>
#include <linux/magic.h>
#include <string.h>
#include <sys/statfs.h>
#include <sys/utsname.h>
#include <unistd.h>

#include "os/os.h"

#define SMALL_BYTES  (128u << 10)
#define SINGLE_FILES 100

static bool syncfs_reports_errors(int fd)
{
    struct utsname kernel;
    struct statfs fs;

    return uname(&kernel) == 0 && strverscmp(kernel.release, "5.8") >= 0 && fstatfs(fd, &fs) == 0 &&
           (fs.f_type == EXT4_SUPER_MAGIC || fs.f_type == XFS_SUPER_MAGIC ||
            fs.f_type == BTRFS_SUPER_MAGIC);
}

void late_sync_begin(struct late_sync *s, const char *directory)
{
    struct os_stat st;
    int fd = os_open(directory, O_RDONLY | O_DIRECTORY, 0);

    late_sync_close(s);
    if (fd >= 0 && os_fstat(fd, &st) == 0 && syncfs_reports_errors(fd)) {
        *s = (struct late_sync){.open = true, .fd = fd, .device = st.device};
    } else if (fd >= 0) {
        (void)os_close(fd);
    }
}

int late_sync_file(struct late_sync *s, int fd, uint64_t size)
{
    struct os_stat st;
    bool late = s->open && size < SMALL_BYTES && ++s->small_files > SINGLE_FILES &&
                os_fstat(fd, &st) == 0 && st.device == s->device;

    return late ? 0 : os_fsync(fd);
}

int late_sync_finish(const struct late_sync *s)
{
    return s->small_files <= SINGLE_FILES || syncfs(s->fd) == 0 ? 0 : -errno;
}

void late_sync_close(struct late_sync *s)
{
    if (s->open) {
        (void)os_close(s->fd);
    }
    *s = (struct late_sync){0};
}
