/* Checked wrappers around POSIX threads. */
#include "base/thread.h"

#include <errno.h>
#include <signal.h>
#include <stdlib.h>

#include "base/ensure.h"

#define NS_PER_S 1000000000u

struct start {
    const char *name;
    void *(*run)(void *);
    void *ctx;
};

/* A thread names itself: naming another one writes to /proc, which the sandbox forbids. */
static void *run_named(void *arg)
{
    struct start start = *(struct start *)arg;

    free(arg);
    (void)pthread_setname_np(pthread_self(), start.name);
    return start.run(start.ctx);
}

int thread_start(pthread_t *thread, const char *name, void *(*run)(void *), void *ctx)
{
    struct start *start = malloc(sizeof *start);
    sigset_t all, before;

    if (start == NULL) {
        return -ENOMEM;
    }
    *start = (struct start){.name = name, .run = run, .ctx = ctx};
    (void)sigfillset(&all);
    ensure(pthread_sigmask(SIG_SETMASK, &all, &before) == 0);
    int failed = pthread_create(thread, NULL, run_named, start);
    ensure(pthread_sigmask(SIG_SETMASK, &before, NULL) == 0);
    if (failed != 0) {
        free(start);
    }
    return -failed;
}

void thread_join(pthread_t thread)
{
    ensure(pthread_join(thread, NULL) == 0);
}

void mutex_init(pthread_mutex_t *mutex)
{
    ensure(pthread_mutex_init(mutex, NULL) == 0);
}

void mutex_destroy(pthread_mutex_t *mutex)
{
    ensure(pthread_mutex_destroy(mutex) == 0);
}

void mutex_lock(pthread_mutex_t *mutex)
{
    ensure(pthread_mutex_lock(mutex) == 0);
}

void mutex_unlock(pthread_mutex_t *mutex)
{
    ensure(pthread_mutex_unlock(mutex) == 0);
}

void cond_init(pthread_cond_t *cond)
{
    ensure(pthread_cond_init(cond, NULL) == 0);
}

void cond_destroy(pthread_cond_t *cond)
{
    ensure(pthread_cond_destroy(cond) == 0);
}

void cond_signal(pthread_cond_t *cond)
{
    ensure(pthread_cond_signal(cond) == 0);
}

void cond_broadcast(pthread_cond_t *cond)
{
    ensure(pthread_cond_broadcast(cond) == 0);
}

void cond_wait(pthread_cond_t *cond, pthread_mutex_t *mutex)
{
    ensure(pthread_cond_wait(cond, mutex) == 0);
}

bool cond_wait_until(pthread_cond_t *cond, pthread_mutex_t *mutex, uint64_t deadline_ns)
{
    const struct timespec deadline = {.tv_sec = (time_t)(deadline_ns / NS_PER_S),
                                      .tv_nsec = (long)(deadline_ns % NS_PER_S)};
    int r = pthread_cond_clockwait(cond, mutex, CLOCK_MONOTONIC, &deadline);

    ensure(r == 0 || r == ETIMEDOUT);
    return r == 0;
}
