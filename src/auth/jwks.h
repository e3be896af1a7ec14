/* jwks: an issuer's public signing keys. One thread at a time may use a set. */
#ifndef AUTH_JWKS_H
#define AUTH_JWKS_H

#include "auth/jwt.h"

struct jwks;

/* Skips keys that cannot be used, so the set may be empty. */
int jwks_parse(struct slice text, struct jwks **out, struct err *e) MUST_CHECK;
void jwks_free(struct jwks *set); /* accepts NULL */
size_t jwks_count(const struct jwks *set);

enum jwks_verdict { JWKS_BAD_SIGNATURE, JWKS_UNKNOWN_KEY, JWKS_VERIFIED };
enum jwks_verdict jwks_verify(struct jwks *set, const struct jwt *token);

#endif
