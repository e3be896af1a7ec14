/* access: the results only feed warnings, so these calls are not in the fault injection table. */
#include "os/access.h"

#include <errno.h>
#include <unistd.h>

int os_check_readable(const char *path)
{
    return access(path, R_OK) == 0 ? 0 : -errno;
}

int os_check_writable_directory(const char *path)
{
    /* Syncing a directory needs read permission. */
    return access(path, R_OK | W_OK | X_OK) == 0 ? 0 : -errno;
}
