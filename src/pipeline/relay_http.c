/* One HTTP request of the relay. The guard checks the address that is really dialled, so a DNS
 * record that changes cannot get past it. Behind a proxy the name is resolved here, and the tunnel
 * is opened to the checked address. */
#include <ctype.h>
#include <netdb.h>
#include <stdio.h>
#include <stdlib.h>

#include "base/text.h"
#include "net/outbound.h"
#include "os/os.h"
#include "pipeline/relay.h"

#define CONNECT_MS 10000L
#define BODY_WAIT_NS \
    UINT64_C(200000000) /* with status_only; a whole response keeps the connection */

struct attempt {
    const struct relay_options *options;
    const struct relay_request *request;
    struct net_answer *response;
    struct guard_url url;
    struct curl_slist *headers, *pinned;
    int channel;
    bool refused, allowed; /* at least one of the host's addresses */
    bool truncated;
    uint64_t decided_ns; /* with status_only: when the final status line arrived */
};

static bool check_address(struct attempt *a, const struct sockaddr *socket_address)
{
    struct guard_address address;
    bool allowed = guard_address_of(socket_address, &address) &&
                   guard_allows(&a->options->guard, &address, a->url.tls);

    *(allowed ? &a->allowed : &a->refused) = true;
    return allowed;
}

static curl_socket_t open_socket(void *ctx, curlsocktype purpose, struct curl_sockaddr *address)
{
    struct attempt *a = ctx;

    (void)purpose;
    if (a->pinned == NULL && !check_address(a, &address->addr)) {
        return CURL_SOCKET_BAD;
    }
    int fd = os_socket(address->family, address->socktype, address->protocol);
    return fd < 0 ? CURL_SOCKET_BAD : fd;
}

static CURLcode pin_address(struct attempt *a)
{
    const struct addrinfo hints = {.ai_socktype = SOCK_STREAM};
    struct addrinfo *list = NULL;
    char port[8], host[64], rule[80];

    (void)snprintf(port, sizeof port, "%u", a->url.port);
    if (getaddrinfo(a->url.host, port, &hints, &list) != 0) {
        return CURLE_COULDNT_RESOLVE_HOST;
    }
    for (const struct addrinfo *i = list; i != NULL && a->pinned == NULL; i = i->ai_next) {
        if (check_address(a, i->ai_addr) &&
            getnameinfo(i->ai_addr, i->ai_addrlen, host, sizeof host, NULL, 0, NI_NUMERICHOST) ==
                0) {
            (void)snprintf(rule, sizeof rule, i->ai_family == AF_INET6 ? "::[%s]:" : "::%s:", host);
            a->pinned = curl_slist_append(NULL, rule);
        }
    }
    freeaddrinfo(list);
    return a->pinned != NULL ? CURLE_OK : CURLE_COULDNT_CONNECT;
}

static size_t on_header(char *line, size_t size, size_t count, void *ctx)
{
    struct attempt *a = ctx;
    struct buf *head = &a->response->head;
    const char *end = line + size * count, *colon = memchr(line, ':', size * count);

    if (slice_starts(slice_of(line, size * count), SLICE("HTTP/"))) {
        const char *space = memchr(line, ' ', size * count);

        if (a->request->status_only && space != NULL && space + 1 < end && space[1] >= '2') {
            a->decided_ns = os_clock_mono_ns();
        }
        buf_clear(head);
    } else if (colon != NULL) {
        const char *value = colon + 1;

        for (const char *c = line; c < colon; c++) {
            buf_put_char(head, (char)tolower((unsigned char)*c));
        }
        while (value < end && isspace((unsigned char)*value)) {
            value++;
        }
        while (end > value && isspace((unsigned char)end[-1])) {
            end--;
        }
        buf_printf(head, ": %.*s\n", (int)(end - value), value);
    }
    return head->failed ? 0 : size * count;
}

static size_t on_body(char *bytes, size_t size, size_t count, void *ctx)
{
    struct attempt *a = ctx;
    struct buf *body = &a->response->body;
    size_t room = a->request->response_bytes_max - body->len;

    a->truncated = size * count > room;
    buf_put(body, bytes, a->truncated ? room : size * count);
    return a->truncated || body->failed ? 0 : size * count;
}

static int on_progress(void *ctx, curl_off_t in_total, curl_off_t in, curl_off_t out_total,
                       curl_off_t out)
{
    const struct attempt *a = ctx;

    (void)in_total, (void)in, (void)out_total, (void)out;
    return os_poll_in(a->channel, 0) != 0 ||
           (a->decided_ns != 0 && os_clock_mono_ns() - a->decided_ns > BODY_WAIT_NS);
}

static bool list_headers(struct attempt *a)
{
    char *text = text_duplicate(a->request->headers), *rest = NULL;

    bool ok = text != NULL && outbound_add_header(&a->headers, "Expect:");
    for (char *line = ok ? strtok_r(text, "\n", &rest) : NULL; ok && line != NULL;
         line = strtok_r(NULL, "\n", &rest)) {
        ok = outbound_add_header(&a->headers, line);
    }
    free(text);
    return ok;
}

static bool configure(CURL *curl, struct attempt *a)
{
    const struct relay_request *q = a->request;
    bool has_body = strcmp(q->method, "POST") == 0 || strcmp(q->method, "PUT") == 0;
    bool listed = list_headers(a);
    const struct outbound_request common = {.url = q->url,
                                            .user_agent = a->options->user_agent,
                                            .headers = a->headers,
                                            .connect_ms = CONNECT_MS,
                                            .on_header = on_header,
                                            .on_body = on_body,
                                            .on_progress = on_progress,
                                            .ctx = a};

    return listed && outbound_configure(curl, &common) && OUTBOUND_SET(curl, PATH_AS_IS, 1L) &&
           OUTBOUND_SET(curl, CONNECT_TO, a->pinned) &&
           OUTBOUND_SET(curl, CUSTOMREQUEST, q->method) &&
           OUTBOUND_SET(curl, NOBODY, (long)(strcmp(q->method, "HEAD") == 0)) &&
           OUTBOUND_SET(curl, TIMEOUT_MS, (long)q->timeout_ms) &&
           OUTBOUND_SET(curl, OPENSOCKETFUNCTION, open_socket) &&
           OUTBOUND_SET(curl, OPENSOCKETDATA, a) &&
           OUTBOUND_SET(curl, SUPPRESS_CONNECT_HEADERS, 1L) &&
           (!has_body || (OUTBOUND_SET(curl, POSTFIELDSIZE_LARGE, (curl_off_t)q->body.len) &&
                          OUTBOUND_SET(curl, POSTFIELDS, q->body.ptr)));
}

const char *relay_perform(void *curl, int channel, const struct relay_options *options,
                          const struct relay_request *request, struct net_answer *response)
{
    struct attempt a = {options, request, response, .channel = channel};

    if (guard_check_url(&options->guard, request->url, &a.url, NULL) != 0) {
        return a.url.port == 0 ? "the URL is malformed" : guard_refusal(a.url.tls);
    }
    CURLcode r = options->proxied ? pin_address(&a) : CURLE_OK;
    if (r == CURLE_OK) {
        r = configure(curl, &a) ? curl_easy_perform(curl) : CURLE_OUT_OF_MEMORY;
    }
    response->status = outbound_status(curl);
    response->complete = r == CURLE_OK;
    curl_easy_reset(curl); /* keeps the connection */
    outbound_free_headers(a.headers);
    curl_slist_free_all(a.pinned);
    if (r == CURLE_OK || a.truncated || (a.decided_ns != 0 && response->status >= 200)) {
        return NULL;
    }
    return a.refused && !a.allowed ? guard_refusal(a.url.tls) : curl_easy_strerror(r);
}
