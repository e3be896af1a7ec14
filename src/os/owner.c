/* owner: sets the file system user id, so files have the right owner from their creation and no
 * crash can come before a chown. SECBIT_NO_SETUID_FIXUP keeps root's capabilities, which it needs
 * to read a backup or a token file that the other user cannot read. */
#include "os/owner.h"

#include <linux/securebits.h>
#include <sys/fsuid.h>
#include <sys/prctl.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/log.h"

void os_create_files_as_owner_of(const char *dir)
{
    struct stat st;
    if (geteuid() != 0 || stat(dir, &st) != 0 || st.st_uid == 0) {
        return;
    }
    int bits = prctl(PR_GET_SECUREBITS);
    if (bits >= 0 && prctl(PR_SET_SECUREBITS, (unsigned long)bits | SECBIT_NO_SETUID_FIXUP) == 0) {
        (void)setfsgid(st.st_gid);
        (void)setfsuid(st.st_uid);
    }
    /* setfsuid reports no errors; with an invalid id it returns the current one. */
    if ((uid_t)setfsuid((uid_t)-1) != st.st_uid) {
        log_line(LOG_WARN, "os",
                 "%.200s belongs to user %u, but new files will belong to root: run the command as "
                 "that user",
                 dir, (unsigned)st.st_uid);
    }
}
