/* Settings that all outgoing connections of a process share: trusted certificates and the proxy. */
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
/* Applies the proxy and the certificate authorities named by CURL_CA_BUNDLE, SSL_CERT_FILE and
 * SSL_CERT_DIR, which libcurl does not read by itself. Every handle needs this call. */
CURLcode outbound_configure(CURL *handle, bool unix_socket);

#endif
