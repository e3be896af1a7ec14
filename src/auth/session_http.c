/* How a session travels: a cookie, the header X-Tallyman-CSRF, and the server's own Origin. */
#include <stdio.h>

#include "auth/cookie.h"
#include "auth/origin.h"
#include "auth/session.h"
#include "os/os.h"
#include "store/projects/console_sessions.h"

#define CSRF_HEADER "x-tallyman-csrf"
#define PREFIX_SIZE 40
/* Other applications on the host can set cookies of the same name, so a few are tried. */
#define COOKIES_TRIED_MAX 8

static bool is_https(void)
{
    return slice_starts(slice_cstr(origin_get()), SLICE("https:"));
}

/* "NAME=". The name has the port, so that servers on one host keep separate cookies. */
static const char *cookie_prefix(char out[PREFIX_SIZE])
{
    const char *port = strrchr(origin_get(), ':') + 1;

    if (port[strspn(port, "0123456789")] != '\0') {
        port = is_https() ? "443" : "80";
    }
    (void)snprintf(out, PREFIX_SIZE, "%stallyman_%.5s=", is_https() ? "__Host-" : "", port);
    return out;
}

bool session_is_presented(const struct http_request *req)
{
    struct slice value;

    return !http_header(req, "authorization", &value, NULL) &&
           http_header(req, CSRF_HEADER, &value, NULL);
}

bool session_is_same_origin(const struct http_request *req)
{
    struct slice origin;
    unsigned count = 0;

    return origin_get() != NULL && http_header(req, "origin", &origin, &count) && count == 1 &&
           slice_eq(origin, slice_cstr(origin_get()));
}

int session_of_request(struct store *store, const struct http_request *req, struct caller *out,
                       struct err *e)
{
    struct slice csrf, header, cookie;
    char name[PREFIX_SIZE];
    /* Browsers leave Origin out of same-origin reads only. */
    bool needs_origin = (http_method(req) & (HTTP_GET | HTTP_HEAD)) == 0 ||
                        http_header(req, "origin", &header, NULL);

    *out = (struct caller){0};
    if (origin_get() == NULL || !http_header(req, CSRF_HEADER, &csrf, NULL) ||
        (needs_origin && !session_is_same_origin(req))) {
        return 0;
    }
    struct slice prefix = slice_cstr(cookie_prefix(name));
    for (unsigned i = 0, tried = 0; http_header_at(req, "cookie", i, &header); i++) {
        while (tried < COOKIES_TRIED_MAX && cookie_next(&header, prefix, &cookie)) {
            int r = 0;

            if (!session_find(cookie, csrf, os_clock_mono_ns(), out) && store != NULL) {
                r = session_find_remembered(store, cookie, csrf, out, e);
            }
            if (r != 0 || out->session != 0) {
                return r;
            }
            tried++;
        }
    }
    return 0;
}

void session_set_cookie(struct http_request *req, const char *value, bool remembered)
{
    char name[PREFIX_SIZE], header[256], max_age[24] = "";

    if (remembered || value[0] == '\0') {
        (void)snprintf(max_age, sizeof max_age, "; Max-Age=%d",
                       remembered ? CONSOLE_SESSION_SECONDS : 0);
    }
    (void)snprintf(header, sizeof header, "%s%s; HttpOnly; SameSite=Strict; Path=/%s%s",
                   cookie_prefix(name), value, is_https() ? "; Secure" : "", max_age);
    http_add_header(req, "Set-Cookie", slice_cstr(header));
}
