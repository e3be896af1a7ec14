/* What the files of net/ share. */
#ifndef NET_INTERNAL_H
#define NET_INTERNAL_H

#include <curl/curl.h>

#include "net/net.h"

struct net {
    CURLM *multi;
    CURL *easy;
    char *url;
    char *unix_socket;  /* NULL: TCP */
    bool plain;         /* no TLS: bytes behind an answer can be seen on the socket */
    curl_socket_t kept; /* of the connection that waits for the next request, or BAD */
    char name[128];     /* for error texts: the unix socket or scheme://host:port */
    char detail[CURL_ERROR_SIZE];
};

/* False if the name or value would break the header line. */
bool net_header_is_clean(const struct net_header *h);
/* ERR_USAGE: not a URL that we take. ERR_NO_MEMORY. */
int net_set_target(struct net *n, const struct net_target *target, struct err *e) MUST_CHECK;

#endif
