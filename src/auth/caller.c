/* The Unix socket's file permissions authenticate the instance administrator. On TCP a caller
 * presents a service key or a console session. */
#include "auth/caller.h"

#include "auth/session.h"

static unsigned with_implied_scopes(unsigned scopes)
{
    if ((scopes & SCOPE_PROJECTS_ADMIN) != 0) {
        scopes |= SCOPE_PROJECT_MANAGE | SCOPE_DELIVERIES_READ;
    }
    if ((scopes & SCOPE_ARTIFACTS_READ) != 0) {
        scopes |= SCOPE_DELIVERIES_READ;
    }
    return (scopes & SCOPE_INSTANCE_ADMIN) != 0 ? SCOPES_ALL : scopes;
}

bool auth_service_key(struct store *store, struct slice token, struct caller *out)
{
    const struct project *project = NULL;
    const struct key *key =
        store != NULL ? control_key(store_control(store), token, &project) : NULL;

    if (key == NULL || key->kind != KEY_SERVICE) {
        return false;
    }
    *out = (struct caller){.kind = CALLER_KEY, .id = key->id, .project = key->project};
    out->scopes = with_implied_scopes(key->scopes);
    memcpy(out->name, key->name, sizeof out->name);
    if (project != NULL) {
        memcpy(out->project_name, project->name, sizeof out->project_name);
    }
    return true;
}

int auth_caller(struct store *store, const struct http_request *req, struct caller *out,
                struct err *e)
{
    struct slice token;

    *out = (struct caller){0};
    if (http_on_unix_socket(req)) {
        *out = (struct caller){.kind = CALLER_SOCKET, .scopes = SCOPES_ALL, .name = "socket"};
        return 0;
    }
    if (session_is_presented(req)) {
        struct caller signed_in;

        if (!session_of_request(req, &signed_in) || !auth_is_current(store, &signed_in)) {
            return err_set(e, ERR_UNAUTHORIZED, "the session has ended; sign in again");
        }
        *out = signed_in;
        return 0;
    }
    if (http_bearer(req, &token) && auth_service_key(store, token, out)) {
        return 0;
    }
    return err_set(e, ERR_UNAUTHORIZED,
                   "this operation requires a service key: Authorization: Bearer tms_...");
}

bool auth_is_current(struct store *store, const struct caller *caller)
{
    if (caller->kind != CALLER_KEY) {
        return caller->kind == CALLER_SOCKET;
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
    return err_set(e, ERR_FORBIDDEN, "this needs the scope %s", scopes_text(scopes, " or ", names));
}

int auth_check_project(const struct caller *caller, const struct project *project, unsigned scopes,
                       struct err *e)
{
    if (caller_has(caller, SCOPE_INSTANCE_ADMIN)) {
        return project != NULL ? 0 : err_set(e, ERR_NOT_FOUND, "there is no such project");
    }
    if (project == NULL || project->id != caller->project) {
        return err_set(e, ERR_FORBIDDEN, "this key belongs to a different project");
    }
    return auth_check_scopes(caller, scopes, e);
}

bool auth_opens_route(void *ctx, const struct http_request *req, enum http_auth auth)
{
    bool reads = (http_method(req) & (HTTP_GET | HTTP_HEAD)) != 0;
    unsigned history_scope = reads ? SCOPE_HISTORY_READ : SCOPE_HISTORY_WRITE;
    struct caller caller;

    return auth_caller(*(struct store **)ctx, req, &caller, NULL) == 0 &&
           caller_has(&caller, auth == HTTP_AUTH_HISTORY ? history_scope : SCOPE_INSTANCE_ADMIN);
}
