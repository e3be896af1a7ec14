/* Signing in to the console and out of it. */
#include "auth/session.h"

#include <stdio.h>

#include "api/api.h"
#include "auth/origin.h"
#include "os/os.h"
#include "store/projects/console_sessions.h"

#define SESSION_PATH "/api/v1/session"
#define NO_ORIGIN                                                                                 \
    "the console needs HTTPS or loopback: set public_url to an https URL, or leave it empty and " \
    "listen on a loopback address"

static int create_link(struct call *call, struct err *e)
{
    char code[SESSION_SECRET_SIZE], url[ORIGIN_SIZE + sizeof "/console/#" + sizeof code];

    if (origin_get() == NULL) {
        return err_set(e, ERR_CONFLICT, NO_ORIGIN);
    }
    if (call->caller->session != 0) { /* it could renew itself indefinitely */
        return err_set(e, ERR_FORBIDDEN, "a console session cannot create sign-in links");
    }
    if (session_create_code(call->caller, os_clock_mono_ns(), code, e) != 0) {
        return e->code;
    }
    (void)snprintf(url, sizeof url, "%s/console/#%s", origin_get(), code);
    jw_cstr(call->out, "url", url);
    jw_uint(call->out, "expires_in", SESSION_CODE_SECONDS);
    return 0;
}

static bool wants_remembering(const struct call *call)
{
    return call_input(call, "remember")->number != 0;
}

static int identify(struct call *call, struct caller *out, struct err *e)
{
    const struct input *code = call_input(call, "code"), *key = call_input(call, "key");

    if (code->given == key->given) {
        return err_set(e, ERR_INVALID_REQUEST, "give either code or key");
    }
    if (code->given && wants_remembering(call)) {
        return err_set(e, ERR_INVALID_REQUEST,
                       "remember needs a key, so that revoking the key can end the session");
    }
    if (key->given && !auth_service_key(call->m->store, key->text, out)) {
        return err_set(e, ERR_UNAUTHORIZED,
                       "this key is unknown, revoked, or not a service key (tms_...)");
    }
    if (key->given && !caller_has(out, SCOPES_BUT_REPORTS)) { /* it could fill the session table */
        return err_set(e, ERR_FORBIDDEN,
                       "a key with only reports:read cannot sign in; open %s/console/#/shared/KEY",
                       origin_get());
    }
    if (code->given && !(session_redeem_code(code->text, os_clock_mono_ns(), out) &&
                         auth_is_current(call->m->store, out))) {
        return err_set(e, ERR_UNAUTHORIZED,
                       "this sign-in link has expired or was already used; run tallyman console "
                       "for a new one");
    }
    return 0;
}

/* The credential in the body becomes the caller. A session in memory needs no working store. */
static int check_sign_in(struct call *call, struct err *e)
{
    if (origin_get() == NULL) {
        return err_set(e, ERR_CONFLICT, NO_ORIGIN);
    }
    if (!session_is_same_origin(call->request.carrier)) {
        return err_set(e, ERR_FORBIDDEN,
                       "sign in at %s/console/, or set public_url to the address you use",
                       origin_get());
    }
    call->skips_write = !wants_remembering(call);
    return identify(call, &call->request.caller, e);
}

static int store_session(struct call *call, struct err *e)
{
    int64_t project = call->caller->project;

    if (project != PROJECT_NONE && control_check_project(call->m->store, project, e) != 0) {
        return e->code;
    }
    return session_remember(call->m->store, call->caller, call->state, e);
}

static int sign_in(struct call *call, struct err *e)
{
    struct session_secrets *secrets = call->state;
    bool remembered = wants_remembering(call);

    if (!remembered && session_create(call->caller, os_clock_mono_ns(), secrets, e) != 0) {
        return e->code;
    }
    session_set_cookie(call->request.carrier, secrets->cookie, remembered);
    jw_cstr(call->out, "csrf_token", secrets->csrf);
    return 0;
}

static int show_caller(struct call *call, struct err *e)
{
    const struct caller *caller = call->caller;
    const struct project *project =
        caller->project != PROJECT_NONE
            ? control_project_by_id(store_control(call->m->store), caller->project)
            : NULL;
    char scopes[SCOPES_TEXT_SIZE];

    (void)e;
    jw_cstr(call->out, "name", caller->name);
    jw_cstr(call->out, "project", caller->project != PROJECT_NONE ? caller->project_name : NULL);
    if (project != NULL) {
        jw_cstr(call->out, "project_name", project->title);
    }
    jw_words(call->out, "scopes", scopes_text(caller->scopes, " ", scopes));
    if (project != NULL && project->time_zone[0] != '\0') {
        jw_cstr(call->out, "project_timezone", project->time_zone);
    }
    return 0;
}

static int check_sign_out(struct call *call, struct err *e)
{
    (void)e;
    call->skips_write = !call->caller->remembered;
    return 0;
}

static int remove_session(struct call *call, struct err *e)
{
    return console_session_remove(store_db(call->m->store), (int64_t)call->caller->session, e);
}

static int sign_out(struct call *call, struct err *e)
{
    (void)e;
    if (call->caller->session == 0) {
        return 0;
    }
    if (!call->caller->remembered) {
        session_end(call->caller->session);
    }
    session_set_cookie(call->request.carrier, "", false);
    return 0;
}

const struct operation session_operations[] = {
    // clang-format off
    {.id = "create-console-link", .summary = "Create a one-time sign-in link for the web console",
     .method = HTTP_POST, .path = SESSION_PATH "/links", .status = 201, .command = "console",
     .access = ACCESS_FILTERED, .scopes = SCOPES_BUT_REPORTS, .effect = EFFECT_WRITE,
     .flags = OPERATION_NO_MCP | OPERATION_IDEMPOTENT | OPERATION_WITHOUT_STORE,
     .output = FIELDS(FIELD(TEXT, "url", "Signs in once, with the caller's rights"),
                      FIELD(INT, "expires_in", "Seconds until it expires")),
     .reply = create_link},
    {.id = "create-session", .summary = "Sign in to the web console, from its own origin",
     .method = HTTP_POST, .path = SESSION_PATH, .status = 201, .body_bytes_max = 4096,
     .access = ACCESS_PUBLIC, .effect = EFFECT_WRITE,
     .flags = OPERATION_NO_MCP | OPERATION_WITHOUT_STORE,
     .input = FIELDS(FIELD(TEXT, "code", "The fragment of a sign-in link", .optional = true),
                     FIELD(TEXT, "key", "A service key, instead of a code", .optional = true),
                     FIELD(BOOL, "remember", "With a key: last 30 days, also across restarts",
                           .optional = true)),
     .output = FIELDS(FIELD(TEXT, "csrf_token", "Send it as X-Tallyman-CSRF, with the cookie")),
     .state_size = sizeof(struct session_secrets),
     .prepare = check_sign_in, .write = store_session, .reply = sign_in},
    {.id = "get-session", .summary = "Show the caller's name and rights",
     .method = HTTP_GET, .path = SESSION_PATH, .status = 200, .flags = OPERATION_WITHOUT_STORE,
     .access = ACCESS_FILTERED, .scopes = SCOPES_ALL, .effect = EFFECT_READ,
     .output = FIELDS(FIELD(TEXT, "name", "The credential's name"),
                      FIELD(TEXT, "project", "The project it belongs to", .nullable = true),
                      FIELD(TEXT, "project_name", "That project's display name", .optional = true),
                      FIELD(TEXTS, "scopes", "Its scopes, including implied ones"),
                      FIELD(TEXT, "project_timezone", "The project's time zone, if one was set",
                            .optional = true)),
     .reply = show_caller},
    {.id = "delete-session", .summary = "Sign out of the web console",
     .method = HTTP_DELETE, .path = SESSION_PATH, .status = 204,
     .access = ACCESS_FILTERED, .scopes = SCOPES_BUT_REPORTS, .effect = EFFECT_WRITE,
     .flags = OPERATION_NO_MCP | OPERATION_WITHOUT_STORE,
     .prepare = check_sign_out, .write = remove_session, .reply = sign_out},
    // clang-format on
    {0}};
