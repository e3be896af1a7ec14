/* key_cache: decides how long the issuer's keys are trusted and when they are fetched again.
 * It does no I/O and no locking. Times are monotonic milliseconds. Zero it before use. */
#ifndef AUTH_KEY_CACHE_H
#define AUTH_KEY_CACHE_H

#include "auth/jwks.h"

struct key_cache {
    struct jwks *keys;
    uint64_t expires_ms;
    uint64_t due_ms;      /* of the next fetch; it stays in the past until that fetch has ended */
    uint64_t cooldown_ms; /* until then, an unknown key id starts no fetch */
    uint64_t failures;    /* 0 unless the last fetch failed */
};

/* Takes the result of a fetch, which is NULL if it failed. */
void key_cache_update(struct key_cache *cache, struct jwks *keys, uint64_t now_ms);
/* Returns 0, ERR_UNAUTHORIZED or ERR_ISSUER_UNAVAILABLE. May bring due_ms forward. */
int key_cache_verify(struct key_cache *cache, const struct jwt *token, uint64_t now_ms,
                     struct err *e) MUST_CHECK;

#endif
