/* grants: the rights of an OAuth subject in one project, or in the instance.
 *
 * A grant is a row of `keys` with the kind 'grant', so it shares their ids, backups and deletion
 * with the project. Its text is "ISSUER SUBJECT". It has no secret, and its hash is random. */
#ifndef STORE_GRANTS_H
#define STORE_GRANTS_H

#include "base/hash.h"
#include "store/projects/control.h"

#define GRANT_ISSUER_MAX  512
#define GRANT_SUBJECT_MAX 255

struct grant {
    int64_t id, created_ms;
    struct slice name, issuer, subject;
    struct slice project; /* its name; empty for the instance */
    const char *scopes;   /* separated by spaces */
};

/* The SHA-256 of the text, by which control_next_grant finds a subject's grants. */
void grant_identity(const char *issuer, const char *subject, uint8_t out[SHA256_LEN]);

/* ---- inside a store job; call control_committed afterwards ---- */
/* Sets grant->id. Fails with ERR_INVALID_REQUEST, ERR_NOT_FOUND (project) or ERR_CONFLICT. */
int grant_add(struct store *s, struct grant *grant, struct err *e) MUST_CHECK;
int grant_remove(struct store *s, int64_t id, struct err *e) MUST_CHECK;

/* Visits the grants in id order until fn returns false. */
struct store_reader;
typedef bool grant_fn(void *ctx, const struct grant *grant);
int grant_list(struct store_reader *reader, int64_t after, grant_fn *fn, void *ctx,
               struct err *e) MUST_CHECK;

#endif
