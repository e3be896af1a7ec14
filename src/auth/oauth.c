/* Settings, audiences, resource metadata and challenges. */
#include "auth/oauth.h"

#include <stdio.h>

#include "auth/issuer.h"
#include "auth/origin.h"
#include "base/text.h"
#include "net/transfer.h"
#include "os/os.h"
#include "json/writer.h"

#define METADATA_PATH   "/.well-known/oauth-protected-resource"
#define AUDIENCE_SIZE   513
#define PREFIX_MAX      128 /* the limit of oauth_scope_prefix */
#define SCOPE_LIST_SIZE (SCOPES_TEXT_SIZE + SCOPE_COUNT * PREFIX_MAX)
/* MCP clients request every scope that the metadata lists. */
#define MCP_DEFAULT_SCOPES (SCOPE_EVENTS_READ | SCOPE_QUERY_READ | SCOPE_DELIVERIES_READ)

struct resource {
    const char *path;
    char url[AUDIENCE_SIZE], audience[AUDIENCE_SIZE];
    unsigned scopes;
};

static const char *issuer_url, *scope_prefix = "";
static struct resource api = {.path = "/api"}, mcp = {.path = MCP_PATH};

static void set_resource(struct resource *resource, const char *audience, unsigned scopes)
{
    (void)snprintf(resource->url, AUDIENCE_SIZE, "%s%s", origin_get(), resource->path);
    memcpy(resource->audience, resource->url, AUDIENCE_SIZE);
    if (audience[0] != '\0') {
        (void)snprintf(resource->audience, AUDIENCE_SIZE, "%s", audience);
    }
    resource->scopes = scopes;
}

static bool is_secure_url(const char *url, const char *forbidden)
{
    return text_url_authority(url).len != 0 && strpbrk(url, forbidden) == NULL &&
           (transfer_is_https(url) || transfer_is_loopback(url));
}

/* The characters of RFC 6749, section 3.3, which also need no escaping in a header. */
static bool is_scope_text(const char *text)
{
    while (*text > ' ' && *text < 0x7f && *text != '"' && *text != '\\') {
        text++;
    }
    return *text == '\0';
}

/* The names that a client requests from the issuer, separated by spaces. */
static const char *list_scopes(unsigned scopes, char out[SCOPE_LIST_SIZE])
{
    out[0] = '\0';
    for (unsigned i = 0; i < SCOPE_COUNT; i++) {
        size_t used = strlen(out);

        if ((scopes >> i & 1) != 0) {
            (void)snprintf(out + used, SCOPE_LIST_SIZE - used, "%s%s%s", used == 0 ? "" : " ",
                           scope_prefix, scope_name(i));
        }
    }
    return out;
}

int oauth_start(const struct oauth_options *o, struct err *e)
{
    char names[SCOPES_TEXT_SIZE];
    bool unknown = false;

    if (o->issuer[0] == '\0') {
        bool others = o->jwks_url[0] != '\0' || o->audience_api[0] != '\0' ||
                      o->audience_mcp[0] != '\0' || o->mcp_scopes[0] != '\0' ||
                      o->scope_prefix[0] != '\0';

        return others ? err_set(e, ERR_USAGE, "the oauth_* settings need oauth_issuer") : 0;
    }
    if (!is_secure_url(o->issuer, " ?#@")) {
        return err_set(e, ERR_USAGE,
                       "oauth_issuer must be an https or loopback URL without a user or query");
    }
    if (o->jwks_url[0] != '\0' && !is_secure_url(o->jwks_url, " #")) {
        return err_set(e, ERR_USAGE, "oauth_jwks_url must be an https or loopback URL");
    }
    if (origin_get() == NULL) {
        return err_set(e, ERR_USAGE, "OAuth needs an https public_url or a loopback listener");
    }
    if (!is_scope_text(o->scope_prefix)) {
        return err_set(e, ERR_USAGE,
                       "oauth_scope_prefix must be ASCII without spaces, quotes or backslashes");
    }
    scope_prefix = o->scope_prefix;
    (void)snprintf(names, sizeof names, "%s", o->mcp_scopes);
    for (char *comma = strchr(names, ','); comma != NULL; comma = strchr(comma, ',')) {
        *comma = ' ';
    }
    set_resource(&api, o->audience_api, SCOPES_ALL);
    set_resource(&mcp, o->audience_mcp,
                 MCP_DEFAULT_SCOPES | jwt_parse_scopes(names, scope_prefix, &unknown));
    if (unknown) {
        return err_set(e, ERR_USAGE,
                       "oauth_mcp_scopes has an unknown scope (a prefix needs oauth_scope_prefix); "
                       "there are %s",
                       scopes_text(SCOPES_ALL, ",", names));
    }
    if (strcmp(api.audience, mcp.audience) == 0 &&
        (o->audience_api[0] == '\0' || o->audience_mcp[0] == '\0')) {
        return err_set(e, ERR_USAGE,
                       "the audiences of the API and MCP must differ, unless both "
                       "oauth_audience_api and oauth_audience_mcp are set");
    }
    int r = issuer_start(o->issuer, o->jwks_url, e);
    issuer_url = r == 0 ? o->issuer : NULL;
    return r;
}

void oauth_stop(void)
{
    if (issuer_url != NULL) {
        issuer_stop();
        issuer_url = NULL;
    }
}

const char *oauth_issuer(void)
{
    return issuer_url;
}

static const struct resource *resource_of(const struct http_request *req)
{
    return slice_eq(http_path(req), SLICE(MCP_PATH)) ? &mcp : &api;
}

bool oauth_token_of(const struct http_request *req, struct slice *token)
{
    return issuer_url != NULL && http_bearer(req, token) && !slice_starts(*token, SLICE("tms_")) &&
           !slice_starts(*token, SLICE("tmc_"));
}

int oauth_verify(const struct http_request *req, struct slice token, struct jwt *out, struct err *e)
{
    struct jwt_policy policy = {issuer_url, resource_of(req)->audience, scope_prefix,
                                (int64_t)os_clock_real_ms()};
    int r = jwt_parse(token, &policy, out, e);

    return r != 0 ? r : issuer_verify(out, e);
}

static void add_challenge(struct http_request *req, const char *parameters)
{
    char header[1024 + SCOPE_LIST_SIZE] = "Bearer";

    if (issuer_url != NULL) {
        (void)snprintf(header, sizeof header,
                       "Bearer resource_metadata=\"%s" METADATA_PATH "%s\"%s", origin_get(),
                       resource_of(req)->path, parameters);
    }
    http_add_header(req, "WWW-Authenticate", slice_cstr(header));
}

void oauth_add_error_headers(struct http_request *req, int code)
{
    struct slice token;

    if (code == ERR_UNAUTHORIZED) {
        add_challenge(req, http_bearer(req, &token) ? ", error=\"invalid_token\"" : "");
    } else if (code == ERR_ISSUER_UNAVAILABLE) {
        http_add_header(req, "Retry-After", SLICE("1"));
    }
}

/* One needed scope is enough. The token's own are listed too, or the new one would lack them. */
void oauth_add_scope_challenge(struct http_request *req, const struct caller *caller,
                               unsigned needed)
{
    char names[SCOPE_LIST_SIZE], parameters[SCOPE_LIST_SIZE + 64];
    unsigned missing = needed & caller->token.granted;

    (void)snprintf(parameters, sizeof parameters, ", error=\"insufficient_scope\", scope=\"%s\"",
                   list_scopes(caller->token.scopes | (missing & -missing), names));
    add_challenge(req, parameters);
}

static void serve_metadata(void *ctx, struct http_request *req)
{
    struct slice path = slice_from(http_path(req), sizeof METADATA_PATH - 1);
    const struct resource *resource = slice_eq(path, SLICE(MCP_PATH)) ? &mcp : &api;
    char names[SCOPE_LIST_SIZE], text[8192];
    struct buf b = {.ptr = text, .cap = sizeof text, .limit = sizeof text};

    (void)ctx;
    if (issuer_url == NULL || !slice_eq(path, slice_cstr(resource->path))) {
        http_answer_error(req, ERR_NOT_FOUND, "OAuth is not set up for this resource", SLICE(""));
        return;
    }
    jw_object(&b, NULL);
    jw_cstr(&b, "resource", resource->url);
    jw_array(&b, "authorization_servers");
    jw_cstr(&b, NULL, issuer_url);
    jw_end_array(&b);
    jw_words(&b, "scopes_supported", list_scopes(resource->scopes, names));
    jw_words(&b, "bearer_methods_supported", "header");
    jw_end_object(&b);
    http_answer(req, 200, "application/json", buf_slice(&b));
}

struct http_route oauth_metadata_route(void)
{
    return (struct http_route){.path = METADATA_PATH "/*",
                               .methods = HTTP_GET,
                               .auth = HTTP_AUTH_OPEN,
                               .shape = HTTP_SHAPE_API,
                               .on_request = serve_metadata};
}
