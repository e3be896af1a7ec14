/* posthog-js lies beside a program in a build directory, and in ../share of an installed one. */
#include "server/serve_capture.h"

#include <stdio.h>

#include "events/schema/derived.h"
#include "os/file.h"
#include "os/os.h"

const char *serve_sdk_directory(const struct config *c)
{
    static char directory[OS_PATH_BYTES + sizeof "/share/tallyman/posthog-js"];
    char program[OS_PATH_BYTES];

    if (c->posthog_js_dir[0] != '\0' || os_program(program, sizeof program) != 0) {
        return c->posthog_js_dir;
    }
    const char *name = strrchr(program, '/');
    int parent = name == NULL ? 0 : (int)(name - program);
    bool installed = parent >= 4 && memcmp(program + parent - 4, "/bin", 4) == 0;

    (void)snprintf(directory, sizeof directory, "%.*s%s/posthog-js",
                   installed ? parent - 4 : parent, program, installed ? "/share/tallyman" : "");
    return directory;
}

int serve_capture_options(const struct config *c, struct capture_options *out, struct err *e)
{
    *out = (struct capture_options){.request_bytes_max = c->capture_request_bytes_max,
                                    .decoded_bytes_max = c->capture_decoded_bytes_max,
                                    .single_bytes_max = c->capture_single_bytes_max,
                                    .event_bytes_max = c->capture_event_bytes_max,
                                    .batch_events_max = (uint32_t)c->capture_batch_events_max,
                                    .sdk_directory = serve_sdk_directory(c)};
    for (size_t i = 0; c->country_header[i] != '\0' && i + 1 < sizeof out->country_header; i++) {
        out->country_header[i] = (char)ascii_lower(c->country_header[i]);
    }
    int r = http_networks_parse(c->trusted_proxies, &out->proxies, e);
    if (r != 0) {
        return r;
    }
    derived_read_zones();
    return c->country_database[0] != '\0' ? country_open(c->country_database, &out->countries, e)
                                          : zone_countries_load(&out->zone_countries, e);
}
