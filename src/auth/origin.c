/* Derives the server's origin from public_url, or else from the listener. */
#include "auth/origin.h"

#include <stdio.h>

#include "base/text.h"
#include "http/conn.h"
#include "net/transfer.h"

static char origin[ORIGIN_SIZE];

static void write_listener(char url[ORIGIN_SIZE], const char *listen, unsigned port)
{
    struct slice host = slice_of(listen, (size_t)(strrchr(listen, ':') - listen));

    /* A wildcard listener is also a loopback listener. */
    if (slice_eq(host, SLICE("0.0.0.0"))) {
        host = SLICE("127.0.0.1");
    } else if (slice_eq(host, SLICE("[::]"))) {
        host = SLICE("[::1]");
    }
    (void)snprintf(url, ORIGIN_SIZE, "http://%.*s:%u", (int)host.len, host.ptr, port);
}

void origin_set(const char *public_url, const char *listen, unsigned port)
{
    char listener[ORIGIN_SIZE] = "", found[TRANSFER_PLACE_MAX];

    origin[0] = '\0';
    if (strchr(listen, ':') != NULL) {
        write_listener(listener, listen, port);
    }
    if (!transfer_origin(public_url[0] != '\0' ? public_url : listener, found) ||
        strlen(found) >= ORIGIN_SIZE ||
        (!transfer_is_https(found) && !http_host_is_loopback(text_url_authority(found)))) {
        return;
    }
    for (size_t i = 0; i <= strlen(found); i++) {
        origin[i] = (char)ascii_lower(found[i]);
    }
}

const char *origin_get(void)
{
    return origin[0] != '\0' ? origin : NULL;
}
