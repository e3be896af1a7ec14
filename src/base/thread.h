/* thread: POSIX threads, mutexes and condition variables. Apart from starting a thread, these calls
 * fail only through a bug, so they abort instead of returning an error. */
#ifndef BASE_THREAD_H
#define BASE_THREAD_H

#include <pthread.h>
#include <stdbool.h>
#include <stdint.h>

/* Starts a thread with all signals blocked, because the main thread handles them. The name appears
 * in ps and top, has up to 15 bytes and must outlive the thread. Returns 0 or a negative errno. */
int thread_start(pthread_t *thread, const char *name, void *(*run)(void *), void *ctx)
    __attribute__((warn_unused_result));
void thread_join(pthread_t thread);

void mutex_init(pthread_mutex_t *mutex);
void mutex_destroy(pthread_mutex_t *mutex);
void mutex_lock(pthread_mutex_t *mutex);
void mutex_unlock(pthread_mutex_t *mutex);

void cond_init(pthread_cond_t *cond);
void cond_destroy(pthread_cond_t *cond);
void cond_signal(pthread_cond_t *cond);
void cond_broadcast(pthread_cond_t *cond);
void cond_wait(pthread_cond_t *cond, pthread_mutex_t *mutex);
/* Returns false once the deadline, on the clock of os_clock_mono_ns, has passed. */
bool cond_wait_until(pthread_cond_t *cond, pthread_mutex_t *mutex, uint64_t deadline_ns);

#endif
