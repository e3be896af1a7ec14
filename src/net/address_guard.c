/* Refused are IANA's special-purpose registries, multicast, and IPv6 outside 2000::/3. */
#include "net/address_guard.h"

#include <arpa/inet.h>
#include <curl/curl.h>
#include <stdio.h>
#include <stdlib.h>

#include "net/net.h"

// clang-format off
#define V4(a, b, c, bits) {{.byte = {[10] = 0xff, 0xff, a, b, c}}, 96 + (bits)}
#define V6(a, b, c, bits) \
    {{.byte = {(a) >> 8, (a) & 255, (b) >> 8, (b) & 255, (c) >> 8, (c) & 255}}, bits}

static const struct guard_rule ipv4 = V4(0, 0, 0, 0), global_ipv6 = V6(0x2000, 0, 0, 3);
static const struct guard_rule special[] = {
    V4(0, 0, 0, 8),       V4(10, 0, 0, 8),      V4(100, 64, 0, 10),  V4(127, 0, 0, 8),
    V4(169, 254, 0, 16),  V4(172, 16, 0, 12),   V4(192, 0, 0, 24),   V4(192, 0, 2, 24),
    V4(192, 31, 196, 24), V4(192, 52, 193, 24), V4(192, 88, 99, 24), V4(192, 168, 0, 16),
    V4(192, 175, 48, 24), V4(198, 18, 0, 15),   V4(198, 51, 100, 24), V4(203, 0, 113, 24),
    V4(224, 0, 0, 3),
    V6(0x2001, 0, 0, 23), V6(0x2001, 0xdb8, 0, 32), V6(0x2002, 0, 0, 16),
    V6(0x2620, 0x4f, 0x8000, 48), V6(0x3fff, 0, 0, 20)};
// clang-format on

static bool matches(const struct guard_rule *rule, const struct guard_address *address)
{
    const uint8_t *network = rule->network.byte;
    unsigned whole = rule->bits / 8, rest = rule->bits % 8;

    return (rule->network.port == 0 || rule->network.port == address->port) &&
           memcmp(network, address->byte, whole) == 0 &&
           (rest == 0 || (network[whole] ^ address->byte[whole]) >> (8 - rest) == 0);
}

bool guard_allows(const struct guard *guard, const struct guard_address *address, bool tls)
{
    bool is_ipv4 = matches(&ipv4, address);

    for (size_t i = 0; i < guard->count; i++) {
        /* A wide IPv6 network does not include the mapped addresses. */
        if (matches(&guard->rules[i], address) && (!is_ipv4 || guard->rules[i].bits >= ipv4.bits)) {
            return true;
        }
    }
    for (size_t i = 0; i < sizeof special / sizeof *special; i++) {
        if (matches(&special[i], address)) {
            return false;
        }
    }
    return tls && (is_ipv4 || matches(&global_ipv6, address));
}

const char *guard_refusal(bool tls)
{
    return tls ? "the address is not public, and the server's pipeline_allow does not list it"
               : "plain HTTP needs an address and port in the server's pipeline_allow; use https";
}

bool guard_address_parse(const char *text, uint16_t port, struct guard_address *out)
{
    *out = ipv4.network;
    out->port = port;
    return inet_pton(AF_INET, text, out->byte + 12) == 1 ||
           inet_pton(AF_INET6, text, out->byte) == 1;
}

bool guard_address_of(const struct sockaddr *socket_address, struct guard_address *out)
{
    struct sockaddr_in v4;
    struct sockaddr_in6 v6;

    *out = ipv4.network;
    if (socket_address->sa_family == AF_INET) {
        memcpy(&v4, socket_address, sizeof v4);
        memcpy(out->byte + 12, &v4.sin_addr, 4);
        out->port = ntohs(v4.sin_port);
    } else if (socket_address->sa_family == AF_INET6) {
        memcpy(&v6, socket_address, sizeof v6);
        memcpy(out->byte, &v6.sin6_addr, 16);
        out->port = ntohs(v6.sin6_port);
    }
    return out->port != 0;
}

static bool parse_number(const char *text, unsigned long max, unsigned long *out)
{
    *out = strtoul(text, NULL, 10);
    return text[0] != '\0' && text[strspn(text, "0123456789")] == '\0' && *out <= max;
}

/* Ends the text at its last separator. Returns what followed, or NULL. */
static const char *cut(char *text, char separator)
{
    char *at = strrchr(text, separator);

    if (at != NULL) {
        *at++ = '\0';
    }
    return at;
}

static bool parse_rule(char *text, struct guard_rule *out)
{
    bool v6 = text[0] == '[';
    unsigned long width = v6 ? 128 : 32, bits = width, port = 0;
    const char *port_text = cut(text, ':');
    const char *bits_text = cut(text, '/');
    const char *rest = v6 ? cut(text, ']') : "";

    if (port_text == NULL || rest == NULL || *rest != '\0' || v6 != (strchr(text, ':') != NULL) ||
        (strcmp(port_text, "*") != 0 && (!parse_number(port_text, 65535, &port) || port == 0)) ||
        (bits_text != NULL && !parse_number(bits_text, width, &bits))) {
        return false;
    }
    out->bits = (unsigned)(128 - width + bits);
    return guard_address_parse(v6 ? text + 1 : text, (uint16_t)port, &out->network);
}

int guard_parse(const char *list, struct guard *out, struct err *e)
{
    out->count = 0;
    for (list += strspn(list, ", "); *list != '\0'; list += strspn(list, ", ")) {
        char text[64];
        int size = (int)strcspn(list, ", ");

        if (out->count == GUARD_RULES_MAX) {
            return err_set(e, ERR_USAGE, "pipeline_allow takes up to %d entries", GUARD_RULES_MAX);
        }
        if (snprintf(text, sizeof text, "%.*s", size, list) >= (int)sizeof text ||
            !parse_rule(text, &out->rules[out->count++])) {
            return err_set(e, ERR_USAGE,
                           "pipeline_allow takes entries like 127.0.0.1:9000, 10.0.0.0/8:443 or "
                           "[fd00::]/8:*, not \"%.*s\"",
                           size, list);
        }
        list += size;
    }
    return 0;
}

/* Returns NULL, or what is wrong. */
static const char *parse_url(const char *url, struct guard_url *out)
{
    CURLU *parts = curl_url();
    char *scheme = NULL, *host = NULL, *user = NULL, *port = NULL;
    const char *problem = NULL;

    if (parts == NULL || curl_url_set(parts, CURLUPART_URL, url, 0) != CURLUE_OK ||
        curl_url_get(parts, CURLUPART_SCHEME, &scheme, 0) != CURLUE_OK ||
        curl_url_get(parts, CURLUPART_HOST, &host, 0) != CURLUE_OK ||
        (strcmp(scheme, "https") != 0 && strcmp(scheme, "http") != 0) ||
        strlen(host) >= sizeof out->host || net_url_port(url) == 0) {
        problem = "the URL must have the form https://HOST[:PORT][/PATH], without spaces";
    } else if (curl_url_get(parts, CURLUPART_USER, &user, 0) != CURLUE_NO_USER) {
        problem = "the URL must not contain a user name or password";
    } else {
        const char *bare = host + strspn(host, "[");
        bool has_port = curl_url_get(parts, CURLUPART_PORT, &port, 0) == CURLUE_OK;

        out->tls = strcmp(scheme, "https") == 0;
        out->port = net_url_port(url);
        (void)snprintf(out->host, sizeof out->host, "%.*s", (int)strcspn(bare, "]"), bare);
        (void)snprintf(out->origin, sizeof out->origin, "%s://%s%s%s", scheme, host,
                       has_port ? ":" : "", has_port ? port : "");
    }
    curl_free(scheme);
    curl_free(host);
    curl_free(user);
    curl_free(port);
    curl_url_cleanup(parts);
    return problem;
}

static bool may_be_allowed(const struct guard *guard, const struct guard_url *url)
{
    struct guard_address address;
    bool possible = url->tls;

    if (guard_address_parse(url->host, url->port, &address)) {
        return guard_allows(guard, &address, url->tls);
    }
    for (size_t i = 0; i < guard->count; i++) {
        uint16_t port = guard->rules[i].network.port;

        possible = possible || port == 0 || port == url->port;
    }
    return possible;
}

int guard_check_url(const struct guard *guard, const char *url, struct guard_url *out,
                    struct err *e)
{
    *out = (struct guard_url){0};
    const char *problem = parse_url(url, out);

    if (problem == NULL && !may_be_allowed(guard, out)) {
        problem = guard_refusal(out->tls);
    }
    return problem == NULL ? 0 : err_set(e, ERR_INVALID_REQUEST, "%s", problem);
}
