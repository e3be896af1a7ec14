/* The Unix socket's file permissions authenticate the instance administrator. On TCP a caller
 * presents a service key, an OAuth access token or a console session. A request on the socket that
 * has a service key counts as one on TCP. */
#include "auth/caller.h"

#include "auth/oauth.h"
#include "auth/session.h"
#include "os/os.h"
#include "store/projects/limited_keys.h"

static unsigned with_implied_scopes(unsigned scopes)
{
    if ((scopes & SCOPE_PROJECTS_ADMIN) != 0) { /* stored keys have it; no operation asks for it */
        scopes |= SCOPE_PROJECT_MANAGE | SCOPE_DELIVERIES_READ;
    }
    if ((scopes & SCOPE_ARTIFACTS_READ) != 0) {
        scopes |= SCOPE_DELIVERIES_READ;
    }
    return (scopes & SCOPE_INSTANCE_ADMIN) != 0 ? SCOPES_ALL : scopes;
}

static struct caller caller_of(struct store *store, const struct key *key)
{
    const struct project *project = control_project_by_id(store_control(store), key->project);
    struct caller caller = {.kind = CALLER_KEY, .id = key->id, .project = key->project};

    caller.scopes = with_implied_scopes(key->scopes);
    memcpy(caller.name, key->name, sizeof caller.name);
    if (project != NULL) {
        memcpy(caller.project_name, project->name, sizeof caller.project_name);
    }
    return caller;
}

bool auth_service_key(struct store *store, struct slice token, struct caller *out)
{
    const struct key *key = store != NULL ? control_key(store_control(store), token, NULL) : NULL;

    if (key == NULL || key->kind != KEY_SERVICE) {
        return false;
    }
    *out = caller_of(store, key);
    return true;
}

bool auth_service_key_by_id(struct store *store, int64_t project, int64_t id, struct caller *out)
{
    const struct key *key = control_key_by_id(store_control(store), project, id);
    bool found = key != NULL && key->kind == KEY_SERVICE;

    if (found) {
        *out = caller_of(store, key);
    }
    return found;
}

/* 0 if the grant does not apply. An administrator's grant includes all others. */
static int rank_grant(const struct key *grant, unsigned token_scopes, const struct project *project,
                      unsigned needed)
{
    if ((grant->scopes & SCOPE_INSTANCE_ADMIN) != 0) {
        return 4;
    }
    if (project != NULL && grant->project != project->id) {
        return 0;
    }
    return (grant->scopes & needed & token_scopes) != 0 ? 3 : (grant->scopes & needed) != 0 ? 2 : 1;
}

void auth_select_grant(struct store *store, struct caller *caller, const struct project *project,
                       unsigned scopes)
{
    unsigned token_scopes = with_implied_scopes(caller->token.scopes);
    const struct key *grant = NULL;
    size_t cursor = 0;
    int best = 0;

    while (caller->token.expires_ms != 0 &&
           control_next_grant(store_control(store), caller->token.identity, &cursor, &grant)) {
        int rank = rank_grant(grant, token_scopes, project, scopes);

        if (rank > best) {
            struct caller selected = caller_of(store, grant);

            selected.session = caller->session;
            selected.token = caller->token;
            selected.token.granted = selected.scopes;
            selected.scopes &= token_scopes;
            *caller = selected;
            best = rank;
        }
    }
}

static int token_caller(struct store *store, const struct http_request *req, struct slice text,
                        struct caller *out, struct err *e)
{
    struct jwt token;
    int r = oauth_verify(req, text, &token, e);

    if (r != 0) {
        return r;
    }
    struct caller caller = {.token = {.expires_ms = token.expires_ms, .scopes = token.scopes}};
    grant_identity(oauth_issuer(), token.subject, caller.token.identity);
    auth_select_grant(store, &caller, NULL, SCOPES_ALL);
    if (caller.kind == CALLER_ANONYMOUS) {
        return err_set(e, ERR_FORBIDDEN, "the subject \"%s\" has no grant; see tallyman grant add",
                       token.subject);
    }
    *out = caller;
    return 0;
}

int auth_bearer_caller(struct store *store, const struct http_request *req, struct caller *out,
                       struct err *e)
{
    struct slice token;

    *out = (struct caller){0};
    if (http_on_unix_socket(req)) {
        *out = (struct caller){.kind = CALLER_SOCKET, .scopes = SCOPES_ALL, .name = "socket"};
        return 0;
    }
    if (store != NULL && oauth_token_of(req, &token)) {
        return token_caller(store, req, token, out, e);
    }
    if (http_bearer(req, &token) && auth_service_key(store, token, out)) {
        return 0;
    }
    return err_set(e, ERR_UNAUTHORIZED,
                   "this operation requires a valid %sservice key: Authorization: Bearer tms_...",
                   oauth_issuer() != NULL ? "access token or " : "");
}

int auth_caller(struct store *store, const struct http_request *req, struct caller *out,
                struct err *e)
{
    struct caller signed_in;

    if (http_on_unix_socket(req) || !session_is_presented(req)) {
        return auth_bearer_caller(store, req, out, e);
    }
    *out = (struct caller){0};
    if (session_of_request(store, req, &signed_in, e) != 0) {
        return ERR_INTERNAL_ERROR;
    }
    if (signed_in.session == 0 || !auth_is_current(store, &signed_in)) {
        return err_set(e, ERR_UNAUTHORIZED, "the session has ended; sign in again");
    }
    *out = signed_in;
    return 0;
}

bool auth_is_current(struct store *store, const struct caller *caller)
{
    if (caller->kind != CALLER_KEY) {
        return caller->kind == CALLER_SOCKET;
    }
    if (caller->token.expires_ms != 0 && (int64_t)os_clock_real_ms() >= caller->token.expires_ms) {
        return false;
    }
    const struct key *key = control_key_by_id(store_control(store), caller->project, caller->id);
    return key != NULL && key->revoked_ms == 0;
}

int auth_check_scopes(const struct caller *caller, unsigned scopes, struct err *e)
{
    char names[SCOPES_TEXT_SIZE];

    if (caller_has(caller, scopes)) {
        return 0;
    }
    if (caller_is_granted(caller, scopes)) {
        return err_set(e, ERR_INSUFFICIENT_SCOPE, "the access token needs the scope %s",
                       scopes_text(scopes & caller->token.granted, " or ", names));
    }
    return err_set(e, ERR_FORBIDDEN, "this needs the scope %s", scopes_text(scopes, " or ", names));
}

int auth_check_project(const struct caller *caller, const struct project *project, unsigned scopes,
                       struct err *e)
{
    if (caller_is_granted(caller, SCOPE_INSTANCE_ADMIN)) {
        return project != NULL ? auth_check_scopes(caller, scopes, e)
                               : err_set(e, ERR_NOT_FOUND, "there is no such project");
    }
    if (project == NULL || project->id != caller->project) {
        return err_set(e, ERR_FORBIDDEN, "%s",
                       caller->token.expires_ms != 0 ? "the subject has no grant for this project"
                       : caller->project == PROJECT_NONE
                           ? "this key belongs to no project; use one of the project's keys"
                           : "this key belongs to a different project");
    }
    return auth_check_scopes(caller, scopes, e);
}

bool auth_allows(struct store *store, const struct caller *caller, const struct project *project,
                 unsigned scopes)
{
    struct caller copy = *caller;

    auth_select_grant(store, &copy, project, scopes);
    return auth_check_project(&copy, project, scopes, NULL) == 0;
}

struct slice auth_sources(struct store *store, const struct caller *caller)
{
    if (caller->kind == CALLER_SOCKET) {
        return (struct slice){0};
    }
    const struct key *key = control_key_by_id(store_control(store), caller->project, caller->id);
    if (key == NULL) {
        return SLICE("");
    }
    return key->sources != NULL ? slice_cstr(key->sources) : (struct slice){0};
}

static bool presents_service_key(const struct http_request *req, struct slice *token)
{
    return http_bearer(req, token) && slice_starts(*token, SLICE("tms_"));
}

/* A client must retry, and not conclude that its key is wrong. */
static int keys_unavailable(struct err *e)
{
    return err_set(e, ERR_OVERLOADED, "keys cannot be verified until the disk has free space");
}

/* A key's limit also applies where no credential is needed: on the Unix socket, and behind a proxy
 * that authenticates. The history token and access tokens have no limit. */
int auth_request_sources(struct store *store, const struct http_request *req, struct slice *out,
                         struct err *e)
{
    struct caller caller;
    struct slice token;
    bool has_key = presents_service_key(req, &token);

    *out = (struct slice){0};
    if (!has_key && !session_is_presented(req)) {
        return 0;
    }
    int r = auth_caller(store, req, &caller, e);
    if (r != 0 && store == NULL) { /* the key may have a limit */
        return keys_unavailable(e);
    }
    if (r != 0) {
        return http_needs_credential(req) ? r : 0;
    }
    *out = auth_sources(store, &caller);
    return 0;
}

static unsigned route_scope(const struct http_request *req, enum http_auth auth)
{
    bool reads = (http_method(req) & (HTTP_GET | HTTP_HEAD)) != 0;
    unsigned history_scope = reads ? SCOPE_HISTORY_READ : SCOPE_HISTORY_WRITE;

    if (auth == HTTP_AUTH_OPEN) {
        return SCOPES_ALL; /* any one of them */
    }
    if (auth == HTTP_AUTH_LOCAL) {
        return SCOPE_INSTANCE_ADMIN;
    }
    return auth == HTTP_AUTH_HISTORY ? history_scope : SCOPE_METRICS_READ;
}

static int check_route(struct store *store, const struct http_request *req, unsigned scope,
                       struct caller *caller, struct err *e)
{
    int r = auth_caller(store, req, caller, e);

    auth_select_grant(store, caller, NULL, scope);
    return r != 0 ? r : auth_check_scopes(caller, scope, e);
}

bool auth_opens_route(void *ctx, const struct http_request *req, enum http_auth auth)
{
    struct caller caller;

    return check_route(*(struct store **)ctx, req, route_scope(req, auth), &caller, NULL) == 0;
}

/* Ignoring a limited key once it is revoked would give its holder all sources. A session that has
 * ended may have stood for such a key. */
bool auth_must_verify(void *ctx, const struct http_request *req)
{
    struct store *store = *(struct store **)ctx;
    struct slice token;

    if (session_is_presented(req)) {
        return true;
    }
    return store != NULL && presents_service_key(req, &token) &&
           control_is_limited_key(store_control(store), token);
}

/* Only access tokens and valid keys get a specific error. Others get the same 401 on every
 * route, which names the scopes. */
void auth_explain_refusal(void *ctx, struct http_request *req, enum http_auth auth, struct err *e)
{
    unsigned scope = route_scope(req, auth);
    char names[SCOPES_TEXT_SIZE];
    struct caller caller;
    struct slice token;

    if (*(struct store **)ctx == NULL && presents_service_key(req, &token)) {
        (void)keys_unavailable(e);
    } else if (presents_service_key(req, &token) &&
               check_route(*(struct store **)ctx, req, scope, &caller, NULL) == ERR_FORBIDDEN) {
        (void)err_set(e, ERR_UNAUTHORIZED, "This key lacks the scope %s.",
                      scopes_text(scope, " or ", names));
    } else if (oauth_token_of(req, &token) && check_route(*(struct store **)ctx, req, scope,
                                                          &caller, e) == ERR_INSUFFICIENT_SCOPE) {
        oauth_add_scope_challenge(req, &caller, scope);
    } else if (!oauth_token_of(req, &token)) {
        const struct err refusal = *e;

        (void)err_set(e, refusal.code,
                      "%.110s The history needs a key with history:read or history:write, and "
                      "/metrics one with metrics:read; see `tallyman key create`.",
                      refusal.text);
    }
    oauth_add_error_headers(req, e->code);
}

void auth_explain_node_refusal(void *ctx, struct http_request *req, enum http_auth auth,
                               struct err *e)
{
    if (*(struct store **)ctx != NULL) {
        auth_explain_refusal(ctx, req, auth, e);
        return;
    }
    (void)err_set(e, ERR_UNAUTHORIZED,
                  "This node is a standby or serves only the history, so it cannot check keys. "
                  "Send the token in its token_file, or use the Unix socket without a key.");
    oauth_add_error_headers(req, e->code);
}
