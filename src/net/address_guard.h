/* Decides which addresses a URL chosen by a user may reach. Nothing here uses the network. */
#ifndef NET_ADDRESS_GUARD_H
#define NET_ADDRESS_GUARD_H

#include <sys/socket.h>

#include "base/err.h"
#include "base/slice.h"

#define GUARD_RULES_MAX 32
#define GUARD_HOST_SIZE 256

struct guard_address {
    uint8_t byte[16]; /* IPv4 is mapped into ::ffff:0:0/96 */
    uint16_t port;
};

/* The operator's exceptions. */
struct guard {
    struct guard_rule {
        struct guard_address network; /* port 0: any */
        unsigned bits;
    } rules[GUARD_RULES_MAX];
    size_t count;
};

struct guard_url {
    char host[GUARD_HOST_SIZE]; /* without brackets */
    char origin[GUARD_HOST_SIZE + 20];
    uint16_t port;
    bool tls;
};

/* Parses a list such as "127.0.0.1:9000, 10.0.0.0/8:443, [fd00::]/8:*". ERR_USAGE. */
int guard_parse(const char *list, struct guard *out, struct err *e) MUST_CHECK;
/* False for anything but an IPv4 or IPv6 address. */
bool guard_address_parse(const char *text, uint16_t port, struct guard_address *out);
bool guard_address_of(const struct sockaddr *socket_address, struct guard_address *out);
/* True for an exception, and for a public unicast address over TLS. */
bool guard_allows(const struct guard *guard, const struct guard_address *address, bool tls);
const char *guard_refusal(bool tls);
/* Refuses what can be refused without resolving the host, with ERR_INVALID_REQUEST. The message
 * does not quote the URL. */
int guard_check_url(const struct guard *guard, const char *url, struct guard_url *out,
                    struct err *e) MUST_CHECK;

#endif
