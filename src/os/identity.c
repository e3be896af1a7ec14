/* identity: the model disk of the tests has no devices or birth times, so these calls are not in
 * its table. */
#include "os/identity.h"

#include <errno.h>
#include <sys/stat.h>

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
