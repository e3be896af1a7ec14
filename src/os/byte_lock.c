/* These are open file description locks, which also work over NFS. */
#include "os/byte_lock.h"

#include <errno.h>
#include <fcntl.h>

int os_byte_lock_try(int fd, int64_t offset)
{
    struct flock byte = {.l_type = F_WRLCK, .l_whence = SEEK_SET, .l_start = offset, .l_len = 1};

    if (fcntl(fd, F_OFD_SETLK, &byte) == 0) {
        return 0;
    }
    return errno == EACCES ? -EAGAIN : -errno;
}
