/* The ring holds the bytes from `hashed` to `added`. Both threads copy and hash without the lock,
 * because each touches only its own side of that range. */
#include "base/md5_thread.h"

#include <stdlib.h>
#include <string.h>

#include "base/thread.h"

#define STEP_BYTES (UINT64_C(1) << 20)
#define RING_BYTES (4 * STEP_BYTES)

/* Ends at a multiple of STEP_BYTES at the latest, so a step never wraps around the ring. */
static size_t step_bytes(uint64_t at, uint64_t available)
{
    uint64_t room = STEP_BYTES - at % STEP_BYTES;
    return (size_t)(available < room ? available : room);
}

static void *run(void *ctx)
{
    struct md5_thread *t = ctx;

    mutex_lock(&t->lock);
    while (!t->ended || t->hashed < t->added) {
        size_t step = step_bytes(t->hashed, t->added - t->hashed);
        if (step == 0) {
            cond_wait(&t->changed, &t->lock);
            continue;
        }
        mutex_unlock(&t->lock);
        md5_add(t->md5, t->ring + t->hashed % RING_BYTES, step);
        mutex_lock(&t->lock);
        t->hashed += step;
        cond_signal(&t->changed);
    }
    mutex_unlock(&t->lock);
    return NULL;
}

void md5_thread_start(struct md5_thread *t, struct md5 *md5, uint64_t expected_bytes)
{
    *t = (struct md5_thread){.md5 = md5,
                             .ring = expected_bytes > RING_BYTES ? malloc(RING_BYTES) : NULL,
                             .lock = PTHREAD_MUTEX_INITIALIZER,
                             .changed = PTHREAD_COND_INITIALIZER};
    if (t->ring != NULL && thread_start(&t->thread, "md5", run, t) != 0) {
        free(t->ring);
        t->ring = NULL;
    }
}

void md5_thread_add(struct md5_thread *t, const void *bytes, size_t n)
{
    if (t->ring == NULL) {
        md5_add(t->md5, bytes, n);
        return;
    }
    mutex_lock(&t->lock);
    for (size_t done = 0; done < n;) {
        size_t step = step_bytes(t->added, n - done);
        while (t->added + step - t->hashed > RING_BYTES) {
            cond_wait(&t->changed, &t->lock);
        }
        mutex_unlock(&t->lock);
        memcpy(t->ring + t->added % RING_BYTES, (const char *)bytes + done, step);
        mutex_lock(&t->lock);
        t->added += step;
        done += step;
        cond_signal(&t->changed);
    }
    mutex_unlock(&t->lock);
}

void md5_thread_join(struct md5_thread *t)
{
    if (t->ring != NULL) {
        mutex_lock(&t->lock);
        t->ended = true;
        cond_signal(&t->changed);
        mutex_unlock(&t->lock);
        thread_join(t->thread);
        free(t->ring);
    }
    cond_destroy(&t->changed);
    mutex_destroy(&t->lock);
}
