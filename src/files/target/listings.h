/* listings: what a bucket or the Archive has lately listed, so that many files share one request,
 * and an allowance that bounds how many requests senders can cause.
 *
 * A listing covers a range of keys, and keeps 8 bytes for each. Times are monotonic. Any thread may
 * call. */
#ifndef FILES_TARGET_LISTINGS_H
#define FILES_TARGET_LISTINGS_H

#include <pthread.h>

#include "files/package/lookup.h"

constexpr size_t LISTINGS_MAX = 2048;
constexpr uint64_t LISTINGS_BURST = 1000; /* requests */
constexpr uint64_t LISTINGS_PER_S = 5;

struct listing {
    char *after, *last; /* the range, which has `last` but not `after` */
    uint64_t begun_ms;
    struct buf hashes; /* of each key with its size */
};

/* Zeroed but for the lock. */
struct listings {
    pthread_mutex_t lock;
    struct listing ring[LISTINGS_MAX];
    size_t added;
    uint64_t allowance_used_until_ms;
};

/* Takes one request from the allowance. False if none is left now. */
bool listings_allow_request(struct listings *all);
/* Forgets the listings, but not the allowance. */
void listings_clear(struct listings *all);

void listing_add_key(struct listing *l, const char *key, uint64_t size_bytes);
/* Takes over the hashes, and replaces the oldest listing if it must. False without memory. */
bool listings_add(struct listings *all, struct listing *l, const char *after, const char *last);

/* Copies the highest end of a listing that lies before the key, or "". */
void listings_end_before(struct listings *all, const char *key, uint64_t since_ms, char *out,
                         size_t size);
/* By the newest listing that covers the key. It is LOOKUP_UNCHECKED unless that was begun at
 * present_since_ms or later, or to show an absence, at missing_since_ms. */
enum lookup_result listings_find(struct listings *all, const char *key, uint64_t size_bytes,
                                 uint64_t present_since_ms, uint64_t missing_since_ms);

#endif
