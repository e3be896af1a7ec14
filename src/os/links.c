/* Only commands that read the user's files call these, so they are not in the fault injection
 * table. */
#include "os/links.h"

#include <errno.h>
#include <linux/openat2.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

#include "os/os.h"

int os_file_type(const char *path)
{
    struct stat st;

    return lstat(path, &st) == 0 ? (int)(st.st_mode & S_IFMT) : -errno;
}

int os_open_without_links(const char *path, int flags)
{
    struct open_how how = {.flags = (unsigned)(flags | O_CLOEXEC), .resolve = RESOLVE_NO_SYMLINKS};
    long fd = syscall(SYS_openat2, AT_FDCWD, path, &how, sizeof how);

    if (fd >= 0) {
        return (int)fd;
    }
    /* Some container runtimes refuse a call that they do not know with EPERM. */
    return errno == ENOSYS || errno == EPERM ? os_open(path, flags | O_NOFOLLOW, 0) : -errno;
}
