/* The libcurl setup that all outgoing requests share: protocols, certificates and the proxy. */
#ifndef NET_OUTBOUND_H
#define NET_OUTBOUND_H

#include <curl/curl.h>
#include <stdbool.h>

#include "base/err.h"

#define OUTBOUND_BYPASS_DEFAULT "localhost,127.0.0.0/8,::1"

/* Accepts "" and http://HOST:PORT; anything else is ERR_USAGE. */
int outbound_check_proxy(const char *url, struct err *e) MUST_CHECK;
/* Tunnels later connections through an HTTP proxy ("" for none), except those to the hosts, domains
 * and networks in the comma-separated `bypass`. Call it before starting threads. Both strings are
 * borrowed for as long as connections are made. */
void outbound_set_proxy(const char *url, const char *bypass);

/* Zero fields keep libcurl's defaults. Only the strings are copied. */
struct outbound_request {
    const char *url, *unix_socket, *user_agent;
    struct curl_slist *headers;
    long connect_ms;
    char *error; /* CURL_ERROR_SIZE bytes */
    curl_write_callback on_header, on_body;
    curl_xferinfo_callback on_progress;
    void *ctx;
};

#define OUTBOUND_SET(handle, option, value) \
    (curl_easy_setopt(handle, CURLOPT_##option, value) == CURLE_OK)

/* Starts libcurl if necessary, on any thread. NULL on failure. */
CURL *outbound_new_handle(void);
/* Every request needs this call, on a new or reset handle. It allows only HTTP/1.1 and HTTPS,
 * without redirects or netrc. It applies the proxy and the certificate authorities named by
 * CURL_CA_BUNDLE, SSL_CERT_FILE and SSL_CERT_DIR, which libcurl does not read by itself. */
bool outbound_configure(CURL *handle, const struct outbound_request *request) MUST_CHECK;
/* The HTTP status received so far, or 0. */
unsigned outbound_status(CURL *handle);
/* Appends a copy. On failure the list is unchanged. */
bool outbound_add_header(struct curl_slist **list, const char *line) MUST_CHECK;
/* Overwrites the lines first, since they may hold secrets. */
void outbound_free_headers(struct curl_slist *list);

#endif
