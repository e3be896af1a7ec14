/* md5_thread: feeds an MD5 on a second thread, while the caller computes other digests of the same
 * bytes. The bytes are copied through a 4 MiB ring. Nothing fails: for a short input, or without
 * memory or a thread, the caller's thread does the work. */
#ifndef BASE_MD5_THREAD_H
#define BASE_MD5_THREAD_H

#include <pthread.h>

#include "base/hash.h"

struct md5_thread {
    struct md5 *md5;
    unsigned char *ring; /* NULL: there is no second thread */
    pthread_t thread;
    pthread_mutex_t lock; /* guards what follows */
    pthread_cond_t changed;
    uint64_t added, hashed;
    bool ended;
};

/* Borrows md5 until md5_thread_join. */
void md5_thread_start(struct md5_thread *t, struct md5 *md5, uint64_t expected_bytes);
void md5_thread_add(struct md5_thread *t, const void *bytes, size_t n);
/* Waits until all bytes are hashed. Must be called on every path. */
void md5_thread_join(struct md5_thread *t);

#endif
