/* A token gets 401 only if current keys show that it is bad. Otherwise it gets 503, so that clients
 * retry instead of discarding a token that may be good. */
#include "auth/key_cache.h"

#include "base/backoff.h"

#define REFRESH_MS       600000
#define LIFETIME_MS      86400000
#define COOLDOWN_MS      30000
#define BACKOFF_FIRST_MS 1000

void key_cache_update(struct key_cache *cache, struct jwks *keys, uint64_t now_ms)
{
    if (keys == NULL) {
        cache->due_ms = now_ms + backoff_ms(++cache->failures, BACKOFF_FIRST_MS, COOLDOWN_MS);
        return;
    }
    jwks_free(cache->keys);
    cache->keys = keys;
    cache->failures = 0;
    cache->expires_ms = now_ms + LIFETIME_MS;
    cache->due_ms = now_ms + REFRESH_MS;
}

int key_cache_verify(struct key_cache *cache, const struct jwt *token, uint64_t now_ms,
                     struct err *e)
{
    enum jwks_verdict verdict =
        now_ms < cache->expires_ms ? jwks_verify(cache->keys, token) : JWKS_UNKNOWN_KEY;

    if (verdict == JWKS_VERIFIED) {
        return 0;
    }
    if (verdict == JWKS_BAD_SIGNATURE) {
        return err_set(e, ERR_UNAUTHORIZED, "the access token has a wrong signature");
    }
    if (cache->failures != 0) {
        return err_set(e, ERR_ISSUER_UNAVAILABLE,
                       "the issuer's keys could not be fetched; the server's status has the cause");
    }
    if (now_ms < cache->due_ms && now_ms >= cache->cooldown_ms) {
        cache->due_ms = now_ms;
        cache->cooldown_ms = now_ms + COOLDOWN_MS;
    }
    return now_ms >= cache->due_ms
               ? err_set(e, ERR_ISSUER_UNAVAILABLE, "the issuer's keys are being fetched; retry")
               : err_set(e, ERR_UNAUTHORIZED,
                         "the access token's key id names no usable key of the issuer");
}
