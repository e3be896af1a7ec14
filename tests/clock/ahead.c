/* Moves the real-time clock and the times of files by AHEAD seconds, which may be negative, in the
 * programs into which it is preloaded. Monotonic clocks stay as they are.
 *
 * libfaketime does not reach libchdb, which reads the clock without libc, and it is configured
 * through variables that the server does not pass to its children. Statically linked programs keep
 * the true time. */
#include <dlfcn.h>
#include <fcntl.h>
#include <link.h>
#include <pthread.h>
#include <semaphore.h>
#include <stdlib.h>
#include <string.h>
#include <sys/auxv.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <sys/time.h>
#include <time.h>
#include <utime.h>

#ifndef AHEAD
#define AHEAD (731L * 86400)
#endif

/* Declares `next`, libc's own version of a function. */
#define NEXT(name)                                        \
    static __typeof__(name) *next;                        \
    if (next == NULL) {                                   \
        next = (__typeof__(next))dlsym(RTLD_NEXT, #name); \
    }

int clock_gettime(clockid_t clock, struct timespec *now)
{
    NEXT(clock_gettime)
    int result = next(clock, now);

    if (result == 0 && (clock == CLOCK_REALTIME || clock == CLOCK_REALTIME_COARSE)) {
        now->tv_sec += AHEAD;
    }
    return result;
}

/* libchdb and Go look clock_gettime up in this process's vDSO, whose symbol is redirected here.
 * libc has already found the original. */
__attribute__((constructor)) static void redirect_vdso(void)
{
    char *base = (char *)getauxval(AT_SYSINFO_EHDR); // NOLINT(performance-no-int-to-ptr)
    const Elf64_Ehdr *header = (void *)base;
    const Elf64_Shdr *sections = (void *)(base + header->e_shoff);

    (void)clock_gettime(CLOCK_REALTIME, &(struct timespec){0});
    if (mprotect(base, header->e_shoff + header->e_shnum * sizeof *sections,
                 PROT_READ | PROT_WRITE | PROT_EXEC) != 0) {
        abort();
    }
    for (const Elf64_Shdr *table = sections; table < sections + header->e_shnum; table++) {
        Elf64_Sym *symbols = (void *)(base + table->sh_offset);

        for (size_t i = 0; table->sh_type == SHT_DYNSYM && i < table->sh_size / sizeof *symbols;
             i++) {
            if (strcmp(base + sections[table->sh_link].sh_offset + symbols[i].st_name,
                       "__vdso_clock_gettime") == 0) {
                symbols[i].st_value = (uintptr_t)clock_gettime - (uintptr_t)base;
            }
        }
    }
}

int gettimeofday(struct timeval *now, void *zone)
{
    NEXT(gettimeofday)
    int result = next(now, zone);

    now->tv_sec += AHEAD;
    return result;
}

time_t time(time_t *out)
{
    NEXT(time)
    time_t now = next(NULL) + AHEAD;

    if (out != NULL) {
        *out = now;
    }
    return now;
}

/* The kernel's value of a time. One before 2001 is on a monotonic clock, or is no time at all. */
static struct timespec true_time(struct timespec t)
{
    t.tv_sec -= t.tv_sec > 1000000000 ? AHEAD : 0;
    return t;
}

#define WAIT(name, parameters, ...)                   \
    int name parameters                               \
    {                                                 \
        NEXT(name)                                    \
        struct timespec deadline = true_time(*until); \
        return next(__VA_ARGS__, &deadline);          \
    }

#define STAT(name, parameters, field, ...)                           \
    int name parameters                                              \
    {                                                                \
        NEXT(name)                                                   \
        int result = next(__VA_ARGS__);                              \
        if (result == 0 && out->field.tv_sec > 1000000000 - AHEAD) { \
            out->field.tv_sec += AHEAD;                              \
        }                                                            \
        return result;                                               \
    }

typedef const struct timespec *deadline_t;

WAIT(pthread_cond_timedwait, (pthread_cond_t * c, pthread_mutex_t *m, deadline_t until), c, m)
WAIT(pthread_cond_clockwait,
     (pthread_cond_t * c, pthread_mutex_t *m, clockid_t id, deadline_t until), c, m, id)
WAIT(pthread_mutex_timedlock, (pthread_mutex_t * m, deadline_t until), m)
WAIT(sem_timedwait, (sem_t * s, deadline_t until), s)

STAT(stat, (const char *path, struct stat *out), st_mtim, path, out)
STAT(stat64, (const char *path, struct stat64 *out), st_mtim, path, out)
STAT(lstat, (const char *path, struct stat *out), st_mtim, path, out)
STAT(lstat64, (const char *path, struct stat64 *out), st_mtim, path, out)
STAT(fstat, (int fd, struct stat *out), st_mtim, fd, out)
STAT(fstat64, (int fd, struct stat64 *out), st_mtim, fd, out)
STAT(fstatat, (int at, const char *path, struct stat *out, int flags), st_mtim, at, path, out,
     flags)
STAT(fstatat64, (int at, const char *path, struct stat64 *out, int flags), st_mtim, at, path, out,
     flags)
STAT(statx, (int at, const char *path, int flags, unsigned mask, struct statx *out), stx_mtime, at,
     path, flags, mask, out)
/* libchdb was linked against an older libc, which had these names. */
STAT(__xstat, (int version, const char *path, struct stat *out), st_mtim, version, path, out)
STAT(__xstat64, (int version, const char *path, struct stat64 *out), st_mtim, version, path, out)

int utime(const char *path, const struct utimbuf *times)
{
    return utimensat(AT_FDCWD, path,
                     times ? (struct timespec[]){{times->actime, 0}, {times->modtime, 0}} : NULL,
                     0);
}

int utimensat(int at, const char *path, const struct timespec times[2], int flags)
{
    NEXT(utimensat)
    return next(at, path, times ? (struct timespec[]){times[0], true_time(times[1])} : NULL, flags);
}

int futimens(int fd, const struct timespec times[2])
{
    NEXT(futimens)
    return next(fd, times ? (struct timespec[]){times[0], true_time(times[1])} : NULL);
}
