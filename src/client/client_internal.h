/* client_internal: what client.c shares with client_open.c. */
#ifndef CLIENT_CLIENT_INTERNAL_H
#define CLIENT_CLIENT_INTERNAL_H

#include "client/client.h"
#include "net/outbound.h"

struct client {
    CURL *curl;
    const char *verb;
    char *socket_path; /* NULL with a URL */
    char *base;        /* "http://localhost", or the URL without a slash at its end */
    char *where;       /* for messages; the socket's path or the URL */
    char agent[64];
    struct buf
        authorization; /* "Authorization: Bearer TOKEN" with its NUL; empty without a token */
    uint64_t timeout_s, retry_s;
    uint64_t upload_bytes_max; /* 0 until tus_check_size has asked */
    bool uploads_need_key;     /* the server has responded to a creation with 401 */
    bool answered;             /* this client has had an answer: the server is there */
};

/* Resets the handle, which keeps its connection, and configures it. Fills in the request's socket,
 * user agent and connect timeout. */
bool client_configure(struct client *c, struct outbound_request request);
/* A header of the final response, or "". It lasts until the handle is reset. */
const char *client_header(const struct client *c, const char *name);

/* How a try failed. ABSENT: nobody listens, or no TLS session with who does; no request was sent.
 * LOST: reset, early end, silence. BROKEN: what came is no HTTP. */
enum client_failure { CLIENT_ABSENT, CLIENT_LOST, CLIENT_BROKEN };
enum client_failure client_failure_of(CURLcode r);
/* Fills *e with what people should read, ERR_CONNECT or ERR_IO; why is the reason. */
void client_failure_text(struct client *c, enum client_failure failure, const char *why,
                         struct err *e);

#endif
