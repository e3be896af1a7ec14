/* Applies the process-wide proxy and certificate settings to libcurl handles. The proxy variables
 * of the environment are ignored, so that data never takes a route that was not configured. */
#include "net/outbound.h"

#include <stdlib.h>
#include <string.h>

#include "net/net.h"

#define SCHEME "http://"

static const char *proxy_url = "";
static const char *proxy_bypass = "";

int outbound_check_proxy(const char *url, struct err *e)
{
    if (url[0] != '\0' && (!slice_starts(slice_cstr(url), SLICE(SCHEME)) ||
                           strpbrk(url, "@?# \t") != NULL || net_url_port(url) == 0)) {
        return err_set(e, ERR_USAGE,
                       "outbound_proxy must be http://HOST:PORT, without credentials or a query");
    }
    return 0;
}

void outbound_set_proxy(const char *url, const char *bypass)
{
    proxy_url = url;
    proxy_bypass = bypass;
}

static CURLcode set_from_environment(CURL *handle, CURLoption option, const char *variable)
{
    const char *path = getenv(variable);
    return path == NULL || path[0] == '\0' ? CURLE_OK : curl_easy_setopt(handle, option, path);
}

static CURLcode use_tunnel(CURL *handle)
{
    /* Without a port in the URL, libcurl would choose 1080, which the sandbox does not allow. */
    CURLcode r = curl_easy_setopt(handle, CURLOPT_PROXYPORT, (long)net_url_port(proxy_url));
    if (r == CURLE_OK) {
        r = curl_easy_setopt(handle, CURLOPT_NOPROXY, proxy_bypass);
    }
    if (r == CURLE_OK) {
        r = curl_easy_setopt(handle, CURLOPT_HTTPPROXYTUNNEL, 1L);
    }
    return r == CURLE_OK ? curl_easy_setopt(handle, CURLOPT_SUPPRESS_CONNECT_HEADERS, 1L) : r;
}

CURLcode outbound_configure(CURL *handle, bool unix_socket)
{
    const char *proxy = unix_socket ? "" : proxy_url;
    CURLcode r = set_from_environment(handle, CURLOPT_CAPATH, "SSL_CERT_DIR");
    if (r == CURLE_OK) {
        r = set_from_environment(handle, CURLOPT_CAINFO, "SSL_CERT_FILE");
    }
    if (r == CURLE_OK) {
        r = set_from_environment(handle, CURLOPT_CAINFO, "CURL_CA_BUNDLE");
    }
    if (r == CURLE_OK) {
        r = curl_easy_setopt(handle, CURLOPT_PROXY, proxy);
    }
    return r == CURLE_OK && proxy[0] != '\0' ? use_tunnel(handle) : r;
}
