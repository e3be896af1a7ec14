/* caller: who sent a request, and which rights they have. Event loop only. Only a remembered
 * console session needs a read from SQLite.
 *
 * Every kind of credential is resolved by auth_caller and checked again by auth_is_current. */
#ifndef AUTH_CALLER_H
#define AUTH_CALLER_H

#include "base/hash.h"
#include "http/http.h"
#include "store/projects/control.h"

/* Holds no pointers, so it can be kept. A zeroed caller has no rights. */
struct caller {
    enum { CALLER_ANONYMOUS, CALLER_SOCKET, CALLER_KEY } kind;
    int64_t id;       /* of the credential */
    int64_t project;  /* PROJECT_NONE unless the credential belongs to a project */
    unsigned scopes;  /* including implied ones */
    uint64_t session; /* the console session that stands for the credential, or 0 */
    bool remembered;  /* `session` is a row of console_sessions, and not in memory */
    char project_name[PROJECT_NAME_MAX + 1];
    char name[KEY_NAME_MAX + 1];
    /* Zero without an OAuth access token. With one, the kind is CALLER_KEY and the members above
     * describe one of the subject's grants, limited to the token's scopes. */
    struct {
        uint8_t identity[SHA256_LEN];
        int64_t expires_ms;
        unsigned scopes;  /* as the token names them */
        unsigned granted; /* the grant's scopes, including implied ones */
    } token;
};

/* Returns 0, or an error and an anonymous caller: ERR_UNAUTHORIZED, another error of oauth_verify,
 * ERR_FORBIDDEN for a subject without grants, or an error of session_find_remembered. store is NULL
 * until it is open. */
int auth_caller(struct store *store, const struct http_request *req, struct caller *out,
                struct err *e) MUST_CHECK;
/* The same, but ignores console sessions. */
int auth_bearer_caller(struct store *store, const struct http_request *req, struct caller *out,
                       struct err *e) MUST_CHECK;
/* Call before the checks below. Switches an access token's caller to the grant that best provides
 * one of the scopes in the project, or in any project if it is NULL. Others are unchanged. */
void auth_select_grant(struct store *store, struct caller *caller, const struct project *project,
                       unsigned scopes);
/* For filtering lists: auth_select_grant and auth_check_project on a copy of the caller. */
bool auth_allows(struct store *store, const struct caller *caller, const struct project *project,
                 unsigned scopes);
/* False, with *out unchanged, unless the token is a valid service key. */
bool auth_service_key(struct store *store, struct slice token, struct caller *out);
/* The same by ID, but also for a revoked key: check the result with auth_is_current. */
bool auth_service_key_by_id(struct store *store, int64_t project, int64_t id, struct caller *out);
/* False once the caller's credential has been revoked or has expired. */
bool auth_is_current(struct store *store, const struct caller *caller);
/* Requires one of the scopes in a project, which is NULL if it does not exist. Returns 0,
 * an error of auth_check_scopes, or ERR_NOT_FOUND, which only instance administrators get. */
int auth_check_project(const struct caller *caller, const struct project *project, unsigned scopes,
                       struct err *e) MUST_CHECK;
/* Requires one of the scopes. Returns 0, ERR_FORBIDDEN, or ERR_INSUFFICIENT_SCOPE if it is granted
 * but the access token lacks it. */
int auth_check_scopes(const struct caller *caller, unsigned scopes, struct err *e) MUST_CHECK;
/* The sources of the history that the caller is limited to, separated by spaces. The ptr is NULL
 * for all. Valid until the event loop's next iteration. */
struct slice auth_sources(struct store *store, const struct caller *caller);
/* The same for an admitted request to the history. Fails if its credential is no longer valid. */
int auth_request_sources(struct store *store, const struct http_request *req, struct slice *out,
                         struct err *e) MUST_CHECK;
/* The callbacks http_config.authorize, .must_verify and .explain. ctx is a `struct store **`. */
bool auth_opens_route(void *ctx, const struct http_request *req, enum http_auth auth);
bool auth_must_verify(void *ctx, const struct http_request *req);
void auth_explain_refusal(void *ctx, struct http_request *req, enum http_auth auth, struct err *e);
/* .explain for a node of a cluster, which has no store unless it is active and captures events. */
void auth_explain_node_refusal(void *ctx, struct http_request *req, enum http_auth auth,
                               struct err *e);

/* True if the caller has at least one of the scopes. Any thread. */
static inline bool caller_has(const struct caller *caller, unsigned scopes)
{
    return (caller->scopes & scopes) != 0;
}

/* True if the caller may read reports, but not the events and persons behind them. */
static inline bool caller_is_viewer(const struct caller *caller)
{
    return caller_has(caller, SCOPE_REPORTS_READ) && !caller_has(caller, SCOPE_QUERY_READ);
}

/* Like caller_has, but counts granted scopes that the access token lacks. Use it to decide which
 * projects a caller reaches, never what it may do there. */
static inline bool caller_is_granted(const struct caller *caller, unsigned scopes)
{
    return ((caller->scopes | caller->token.granted) & scopes) != 0;
}

#endif
