/* issuer: a thread that keeps the signing keys of the one OAuth issuer current. */
#ifndef AUTH_ISSUER_H
#define AUTH_ISSUER_H

#include "auth/jwt.h"

/* An empty jwks_url is discovered from the issuer's metadata. Both strings are borrowed. */
int issuer_start(const char *url, const char *jwks_url, struct err *e) MUST_CHECK;
void issuer_stop(void);
/* As key_cache_verify. Never waits for the network. */
int issuer_verify(const struct jwt *token, struct err *e) MUST_CHECK;

struct issuer_status {
    size_t keys;           /* that verify tokens now */
    uint64_t valid_for_ms; /* of those keys, unless they are fetched again */
    struct err failure;    /* of the last fetch; zeroed if it gave keys */
};
void issuer_get_status(struct issuer_status *out);

#endif
