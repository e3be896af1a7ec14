/* Included before ahead.c, it takes AHEAD from the file AHEAD_FILE, so that a test can move the
 * clock of programs that are running. */
#include <fcntl.h>
#include <stddef.h>
#include <sys/mman.h>
#include <unistd.h>

#ifndef AHEAD_FILE
#define AHEAD_FILE "seconds-ahead"
#endif

/* The first call is ahead.c's constructor's, before any thread or sandbox. */
static inline long seconds_ahead(void)
{
    static const long none;
    static const volatile long *seconds;

    if (!seconds) {
        int fd = open(AHEAD_FILE, O_RDONLY);
        const void *shared = mmap(NULL, sizeof *seconds, PROT_READ, MAP_SHARED, fd, 0);

        seconds = shared != MAP_FAILED ? shared : &none;
        (void)close(fd);
    }
    return *seconds;
}

#define AHEAD seconds_ahead()
