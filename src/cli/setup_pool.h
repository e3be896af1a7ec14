/* setup_pool: how many idle connections a proxy may keep to the server, and for how long. */
#ifndef CLI_SETUP_POOL_H
#define CLI_SETUP_POOL_H

#include "config/config.h"
#include "http/drain.h"

/* The proxy must be the side that closes an idle connection, or a request can cross the server's
 * close. This leaves it half of the time that even a stopping server waits. */
#define SETUP_POOL_IDLE_MS (HTTP_DRAIN_IDLE_MS / 2)

/* The idle connections of all workers together; 0 if these settings allow no reuse. */
unsigned setup_pool_size(const struct config *settings);
/* The number of workers of the nginx that includes the file at `site_path`. At least 1. */
unsigned setup_nginx_workers(const char *site_path);

#endif
