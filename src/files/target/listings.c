/* The hashes have 64 bits of SHA-256, so no choice of names makes a missing file look present. */
#include "files/target/listings.h"

#include <stdio.h>
#include <stdlib.h>

#include "base/hash.h"
#include "base/thread.h"
#include "os/os.h"

bool listings_allow_request(struct listings *all)
{
    constexpr uint64_t each_ms = 1000 / LISTINGS_PER_S;
    const uint64_t now_ms = os_clock_mono_ns() / NS_PER_MS;

    mutex_lock(&all->lock);
    uint64_t *until_ms = &all->allowance_used_until_ms;
    bool allowed = *until_ms < now_ms + LISTINGS_BURST * each_ms;
    if (allowed) {
        *until_ms = (*until_ms > now_ms ? *until_ms : now_ms) + each_ms;
    }
    mutex_unlock(&all->lock);
    return allowed;
}

static void listing_free(struct listing *l)
{
    free(l->after);
    free(l->last);
    buf_free(&l->hashes);
    *l = (struct listing){};
}

void listings_clear(struct listings *all)
{
    mutex_lock(&all->lock);
    for (size_t i = 0; i < all->added && i < LISTINGS_MAX; i++) {
        listing_free(&all->ring[i]);
    }
    all->added = 0;
    mutex_unlock(&all->lock);
}

static uint64_t hash_of(const char *key, uint64_t size_bytes)
{
    uint8_t digest[SHA256_LEN];
    struct sha256 h;
    uint64_t hash;

    sha256_start(&h);
    sha256_add(&h, &size_bytes, sizeof size_bytes);
    sha256_add(&h, key, strlen(key));
    sha256_end(&h, digest);
    memcpy(&hash, digest, sizeof hash);
    return hash;
}

static int compare_hashes(const void *a, const void *b)
{
    return memcmp(a, b, sizeof(uint64_t));
}

void listing_add_key(struct listing *l, const char *key, uint64_t size_bytes)
{
    const uint64_t hash = hash_of(key, size_bytes);

    buf_put(&l->hashes, &hash, sizeof hash);
}

bool listings_add(struct listings *all, struct listing *l, const char *after, const char *last)
{
    l->after = strdup(after);
    l->last = strdup(last);
    if (l->after == nullptr || l->last == nullptr || l->hashes.failed) {
        listing_free(l);
        return false;
    }
    if (l->hashes.len > 0) {
        qsort(l->hashes.ptr, l->hashes.len / sizeof(uint64_t), sizeof(uint64_t), compare_hashes);
    }
    mutex_lock(&all->lock);
    struct listing *place = &all->ring[all->added++ % LISTINGS_MAX];
    listing_free(place);
    *place = *l;
    mutex_unlock(&all->lock);
    *l = (struct listing){};
    return true;
}

void listings_end_before(struct listings *all, const char *key, uint64_t since_ms, char *out,
                         size_t size)
{
    const char *end = "";

    mutex_lock(&all->lock);
    for (size_t i = 0; i < all->added && i < LISTINGS_MAX; i++) {
        const struct listing *l = &all->ring[i];

        if (l->begun_ms >= since_ms && strcmp(l->last, key) < 0 && strcmp(l->last, end) > 0) {
            end = l->last;
        }
    }
    (void)snprintf(out, size, "%s", end);
    mutex_unlock(&all->lock);
}

enum lookup_result listings_find(struct listings *all, const char *key, uint64_t size_bytes,
                                 uint64_t present_since_ms, uint64_t missing_since_ms)
{
    const uint64_t hash = hash_of(key, size_bytes);
    enum lookup_result result = LOOKUP_UNCHECKED;

    mutex_lock(&all->lock);
    for (size_t age = 0; age < all->added && age < LISTINGS_MAX; age++) {
        const struct listing *l = &all->ring[(all->added - 1 - age) % LISTINGS_MAX];

        if (strcmp(key, l->after) <= 0 || strcmp(key, l->last) > 0) {
            continue;
        }
        bool listed =
            l->hashes.len > 0 && bsearch(&hash, l->hashes.ptr, l->hashes.len / sizeof hash,
                                         sizeof hash, compare_hashes) != nullptr;
        if (l->begun_ms >= (listed ? present_since_ms : missing_since_ms)) {
            result = listed ? LOOKUP_PRESENT : LOOKUP_MISSING;
        }
        break;
    }
    mutex_unlock(&all->lock);
    return result;
}
