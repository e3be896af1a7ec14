/* A failure only makes the caller read the file, so this is not in the fault injection table. */
#include "os/file_stamp.h"

#include <errno.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <time.h>

constexpr double TICK_S = 0.05;     /* file times advance with the kernel's tick */
constexpr double COARSE_TICK_S = 3; /* FAT counts in two seconds */

static bool changed_just_now(struct timespec changed, struct timespec now)
{
    double age_s =
        difftime(now.tv_sec, changed.tv_sec) + (double)(now.tv_nsec - changed.tv_nsec) / 1e9;
    double tick_s = changed.tv_nsec == 0 ? COARSE_TICK_S : TICK_S;

    return age_s > -tick_s && age_s < tick_s;
}

int os_file_stamp(const char *path, struct os_file_stamp *out)
{
    struct timespec now = {};
    struct stat st;

    *out = (struct os_file_stamp){};
    if (clock_gettime(CLOCK_REALTIME, &now) != 0 || stat(path, &st) != 0) {
        return -errno;
    }
    out->size = (uint64_t)st.st_size;
    if (!changed_just_now(st.st_ctim, now)) {
        (void)snprintf(out->text, sizeof out->text, "%lld %lld.%09ld %lld.%09ld %llu",
                       (long long)st.st_size, (long long)st.st_mtim.tv_sec, st.st_mtim.tv_nsec,
                       (long long)st.st_ctim.tv_sec, st.st_ctim.tv_nsec,
                       (unsigned long long)st.st_ino);
    }
    return 0;
}

bool os_file_stamps_match(const char *a, const char *b)
{
    return a[0] != '\0' && strcmp(a, b) == 0;
}
