/* caller: who sent a request, and which rights they have. Event loop only; nothing blocks.
 *
 * Every kind of credential is resolved by auth_caller and checked again by auth_is_current. */
#ifndef AUTH_CALLER_H
#define AUTH_CALLER_H

#include "http/http.h"
#include "store/control.h"

/* Holds no pointers, so it can be kept. A zeroed caller has no rights. */
struct caller {
    enum { CALLER_ANONYMOUS, CALLER_SOCKET, CALLER_KEY } kind;
    int64_t id;       /* of the credential */
    int64_t project;  /* PROJECT_NONE unless the credential belongs to a project */
    unsigned scopes;  /* including implied ones */
    uint64_t session; /* the console session that stands for the credential, or 0 */
    char project_name[PROJECT_NAME_MAX + 1];
    char name[KEY_NAME_MAX + 1];
};

/* Returns 0, or ERR_UNAUTHORIZED with an anonymous caller. store is NULL until it is open. */
int auth_caller(struct store *store, const struct http_request *req, struct caller *out,
                struct err *e) MUST_CHECK;
/* False, with *out unchanged, unless the token is a valid service key. */
bool auth_service_key(struct store *store, struct slice token, struct caller *out);
/* False once the caller's credential has been revoked. */
bool auth_is_current(struct store *store, const struct caller *caller);
/* Requires one of the scopes in a project, which is NULL if it does not exist. Returns 0,
 * ERR_FORBIDDEN, or ERR_NOT_FOUND, which only instance administrators get. */
int auth_check_project(const struct caller *caller, const struct project *project, unsigned scopes,
                       struct err *e) MUST_CHECK;
/* Requires one of the scopes. Returns 0 or ERR_FORBIDDEN. */
int auth_check_scopes(const struct caller *caller, unsigned scopes, struct err *e) MUST_CHECK;
/* The callback for http_config.authorize. ctx is a `struct store **`. */
bool auth_opens_route(void *ctx, const struct http_request *req, enum http_auth auth);

/* True if the caller has at least one of the scopes. Any thread. */
static inline bool caller_has(const struct caller *caller, unsigned scopes)
{
    return (caller->scopes & scopes) != 0;
}

#endif
