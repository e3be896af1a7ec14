/* Applies the process-wide proxy and certificate settings to libcurl handles. The proxy variables
 * of the environment are ignored, so that data never takes a route that was not configured. */
#include "net/outbound.h"

#include <pthread.h>
#include <stdlib.h>
#include <string.h>

#include "base/ensure.h"
#include "net/net.h"

#define SCHEME "http://"

static const char *proxy_url = "";
static const char *proxy_bypass = "";
static bool started;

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

static void start(void)
{
    started = curl_global_init(CURL_GLOBAL_DEFAULT) == CURLE_OK;
}

CURL *outbound_new_handle(void)
{
    static pthread_once_t once = PTHREAD_ONCE_INIT;
    int r = pthread_once(&once, start);

    ensure(r == 0);
    return started ? curl_easy_init() : NULL;
}

static bool set_from_environment(CURL *h, CURLoption option, const char *variable)
{
    const char *path = getenv(variable);
    return path == NULL || path[0] == '\0' || curl_easy_setopt(h, option, path) == CURLE_OK;
}

static bool set_proxy(CURL *h, const char *proxy)
{
    /* Without a port in the URL, libcurl would choose 1080, which the sandbox does not allow. */
    return OUTBOUND_SET(h, PROXY, proxy) &&
           (proxy[0] == '\0' ||
            (OUTBOUND_SET(h, PROXYPORT, (long)net_url_port(proxy)) &&
             OUTBOUND_SET(h, NOPROXY, proxy_bypass) && OUTBOUND_SET(h, HTTPPROXYTUNNEL, 1L) &&
             OUTBOUND_SET(h, SUPPRESS_CONNECT_HEADERS, 1L)));
}

static bool set_callbacks(CURL *h, const struct outbound_request *q)
{
    return (q->on_header == NULL || (OUTBOUND_SET(h, HEADERFUNCTION, q->on_header) &&
                                     OUTBOUND_SET(h, HEADERDATA, q->ctx))) &&
           (q->on_body == NULL ||
            (OUTBOUND_SET(h, WRITEFUNCTION, q->on_body) && OUTBOUND_SET(h, WRITEDATA, q->ctx))) &&
           (q->on_progress == NULL ||
            (OUTBOUND_SET(h, XFERINFOFUNCTION, q->on_progress) &&
             OUTBOUND_SET(h, XFERINFODATA, q->ctx) && OUTBOUND_SET(h, NOPROGRESS, 0L)));
}

bool outbound_configure(CURL *handle, const struct outbound_request *request)
{
    return OUTBOUND_SET(handle, ERRORBUFFER, request->error) &&
           OUTBOUND_SET(handle, URL, request->url) &&
           (request->unix_socket == NULL ||
            OUTBOUND_SET(handle, UNIX_SOCKET_PATH, request->unix_socket)) &&
           OUTBOUND_SET(handle, PROTOCOLS_STR, "http,https") &&
           OUTBOUND_SET(handle, HTTP_VERSION, (long)CURL_HTTP_VERSION_1_1) &&
           OUTBOUND_SET(handle, FOLLOWLOCATION, 0L) &&
           OUTBOUND_SET(handle, NETRC, (long)CURL_NETRC_IGNORED) &&
           OUTBOUND_SET(handle, NOSIGNAL, 1L) &&
           OUTBOUND_SET(handle, USERAGENT, request->user_agent) &&
           OUTBOUND_SET(handle, HTTPHEADER, request->headers) &&
           OUTBOUND_SET(handle, CONNECTTIMEOUT_MS, request->connect_ms) &&
           set_from_environment(handle, CURLOPT_CAPATH, "SSL_CERT_DIR") &&
           set_from_environment(handle, CURLOPT_CAINFO, "SSL_CERT_FILE") &&
           set_from_environment(handle, CURLOPT_CAINFO, "CURL_CA_BUNDLE") &&
           set_proxy(handle, request->unix_socket != NULL ? "" : proxy_url) &&
           set_callbacks(handle, request);
}

unsigned outbound_status(CURL *handle)
{
    long status = 0;

    (void)curl_easy_getinfo(handle, CURLINFO_RESPONSE_CODE, &status);
    return status > 0 ? (unsigned)status : 0;
}

bool outbound_add_header(struct curl_slist **list, const char *line)
{
    struct curl_slist *longer = curl_slist_append(*list, line);

    if (longer != NULL) {
        *list = longer;
    }
    return longer != NULL;
}

void outbound_free_headers(struct curl_slist *list)
{
    for (struct curl_slist *line = list; line != NULL; line = line->next) {
        explicit_bzero(line->data, strlen(line->data));
    }
    curl_slist_free_all(list);
}
