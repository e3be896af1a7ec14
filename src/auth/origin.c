/* Derives the server's origin from public_url, or else from the listener. */
#include "auth/origin.h"

#include <ctype.h>
#include <stdio.h>

#include "http/conn.h"

static char origin[ORIGIN_SIZE];

static int write_listener(const char *listen, unsigned port)
{
    struct slice host = slice_of(listen, (size_t)(strrchr(listen, ':') - listen));

    /* A wildcard listener is also a loopback listener. */
    if (slice_eq(host, SLICE("0.0.0.0"))) {
        host = SLICE("127.0.0.1");
    } else if (slice_eq(host, SLICE("[::]"))) {
        host = SLICE("[::1]");
    }
    return snprintf(origin, sizeof origin, "http://%.*s:%u", (int)host.len, host.ptr, port);
}

void origin_set(const char *public_url, const char *listen, unsigned port)
{
    const char *separator = strstr(public_url, "://");
    int size = 0;

    if (separator != NULL) {
        const char *end = separator + 3 + strcspn(separator + 3, "/?#");

        size = snprintf(origin, sizeof origin, "%.*s", (int)(end - public_url), public_url);
    } else if (strchr(listen, ':') != NULL) {
        size = write_listener(listen, port);
    }
    if (size <= 0 || size >= ORIGIN_SIZE) {
        origin[0] = '\0';
        return;
    }
    for (int i = 0; i < size; i++) {
        origin[i] = (char)tolower((unsigned char)origin[i]);
    }
    bool https = slice_starts(slice_cstr(origin), SLICE("https:"));
    char *colon = strrchr(origin, ':');
    if (strcmp(colon, https ? ":443" : ":80") == 0) {
        *colon = '\0';
    }
    if (!https && !http_host_is_loopback(slice_cstr(origin + strlen("http://")))) {
        origin[0] = '\0';
    }
}

const char *origin_get(void)
{
    return origin[0] != '\0' ? origin : NULL;
}
