/* setup_proxy: the Caddy and nginx configurations that `tallyman setup` writes. */
#ifndef CLI_SETUP_PROXY_H
#define CLI_SETUP_PROXY_H

#include "config/setup_section.h"

#define SETUP_HOST_SIZE 254

struct setup_site {
    char url[SETUP_HOST_SIZE + 16]; /* https://HOST, with the port unless it is 443 */
    char host[SETUP_HOST_SIZE];
    unsigned port;
    const char *upstream;
    unsigned pool_size;            /* see setup_pool_size */
    const char *certificate, *key; /* both NULL: the proxy's default */
};

/* Fills in url, host and port. Returns ERR_USAGE with the reason. */
int setup_site_parse(struct setup_site *site, const char *url, struct err *e) MUST_CHECK;

/* These two read section->path and fill in section->wanted. They write nothing. */
int setup_plan_caddy(struct setup_section *section, const struct setup_site *site,
                     struct err *e) MUST_CHECK;
int setup_plan_nginx(struct setup_section *section, const struct setup_site *site,
                     struct err *e) MUST_CHECK;

#endif
