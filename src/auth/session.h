/* session: the console's sign-in codes and sessions. Each stands for the caller who asked for it.
 * They are kept hashed: remembered sessions in SQLite, and all else in memory. Event loop only;
 * times are monotonic nanoseconds. */
#ifndef AUTH_SESSION_H
#define AUTH_SESSION_H

#include "auth/caller.h"

#define SESSIONS_MAX         256
#define SESSION_CODE_SECONDS 120
#define SESSION_IDLE_SECONDS 3600
#define SESSION_MAX_SECONDS  43200
#define SESSION_SECRET_SIZE  65 /* 256 bits in hexadecimal, and a NUL */

/* Browsers send a cookie to every port of a host, so a request must also carry the CSRF token. */
struct session_secrets {
    char cookie[SESSION_SECRET_SIZE], csrf[SESSION_SECRET_SIZE];
};

int session_create_code(const struct caller *caller, uint64_t now, char code[SESSION_SECRET_SIZE],
                        struct err *e) MUST_CHECK;
/* A code works once. Here and in session_find, check the result with auth_is_current. */
bool session_redeem_code(struct slice code, uint64_t now, struct caller *out);
int session_create(const struct caller *caller, uint64_t now, struct session_secrets *out,
                   struct err *e) MUST_CHECK;
/* Also restarts the idle timeout. */
bool session_find(struct slice cookie, struct slice csrf, uint64_t now, struct caller *out);
void session_end(uint64_t id);

/* Inside a job: creates a remembered session for the caller of a service key. */
int session_remember(struct store *store, const struct caller *caller, struct session_secrets *out,
                     struct err *e) MUST_CHECK;
/* Leaves *out unchanged if there is none. ERR_INTERNAL_ERROR if SQLite cannot be read. */
int session_find_remembered(struct store *store, struct slice cookie, struct slice csrf,
                            struct caller *out, struct err *e) MUST_CHECK;

/* ---- over HTTP (session_http.c) ---- */
/* True if the request has a CSRF token and no Authorization header. */
bool session_is_presented(const struct http_request *req);
/* Zeroes *out if the request has no valid session. Fails as session_find_remembered does. */
int session_of_request(struct store *store, const struct http_request *req, struct caller *out,
                       struct err *e) MUST_CHECK;
bool session_is_same_origin(const struct http_request *req);
/* Adds Set-Cookie to the response; an empty value removes the cookie. Needs origin_get(). */
void session_set_cookie(struct http_request *req, const char *value, bool remembered);

#endif
