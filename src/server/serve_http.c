/* The limits, routes and listeners of the server. */
#include <stdio.h>
#include <stdlib.h>

#include "api/clickhouse_http/listener.h"
#include "auth/oauth.h"
#include "auth/origin.h"
#include "base/log.h"
#include "console/console.h"
#include "mcp/endpoint.h"
#include "os/systemd.h"
#include "server/serve_internal.h"

#define THREADS_BESIDE 32 /* for questions, beside those of uploads_max writers */

struct http_limits serve_limits(const struct config *c)
{
    struct http_limits l = http_limits_default;
    l.connections_max = (unsigned)c->connections_max;
    l.body_budget_bytes = c->body_budget_bytes;
    l.head_timeout_ms = (unsigned)c->head_timeout_ms;
    l.idle_timeout_ms = (unsigned)c->idle_timeout_ms;
    l.body_stall_ms = (unsigned)c->body_stall_ms;
    l.write_stall_ms = (unsigned)c->write_stall_ms;
    l.grace_ms = (unsigned)c->grace_ms;
    l.workers = (unsigned)c->workers;
    if (c->uploads_max + THREADS_BESIDE > l.threads_max) {
        l.threads_max = (unsigned)c->uploads_max + THREADS_BESIDE;
    }
    return l;
}

int serve_make_routes(struct serve *sv, struct err *e)
{
    size_t events = HISTORY_ROUTES + capture_route_count();
    sv->route_count = events + artifact_route_count();
    const struct http_route access[] = {mcp_route(&sv->manage), oauth_metadata_route()};
    size_t access_count = sizeof access / sizeof *access;
    sv->routes = calloc(sv->route_count + access_count + MANAGE_ROUTES_MAX +
                            CLICKHOUSE_HTTP_ROUTES + CONSOLE_ROUTES,
                        sizeof *sv->routes);
    if (sv->routes == NULL) {
        return err_set(e, ERR_NO_MEMORY, "out of memory for the routes");
    }
    history_routes(sv->history, sv->routes);
    sv->manage.capture = sv->capture;
    capture_routes(sv->capture, sv->routes + HISTORY_ROUTES);
    artifact_routes(sv->artifacts.door, sv->routes + events);
    memcpy(sv->routes + sv->route_count, access, sizeof access);
    sv->route_count += access_count;
    sv->route_count += manage_routes(&sv->manage, sv->routes + sv->route_count);
    clickhouse_http_routes(&sv->manage, sv->routes + sv->route_count);
    sv->route_count += CLICKHOUSE_HTTP_ROUTES;
    console_routes(sv->routes + sv->route_count);
    sv->route_count += CONSOLE_ROUTES;
    for (size_t i = 0; is_clustered(sv) && i < sv->route_count; i++) {
        serve_cluster_restrict(&sv->cluster, &sv->routes[i],
                               i >= events && i < events + artifact_route_count());
    }
    for (size_t i = 0; i < sv->route_count; i++) { /* the test of every route reads these */
        log_line(LOG_DEBUG, "serve", "route of site %u: %s", sv->routes[i].site,
                 sv->routes[i].path);
    }
    return 0;
}

/* A node of a cluster stores no socket: a refusal sends its load balancer to another node. */
static struct http_handover find_handover(const struct config *c, const char *address)
{
    return (struct http_handover){.fd = systemd_take_socket(http_is_bound_to, address),
                                  .store = c->store[0] == '\0' ? systemd_store_socket : NULL};
}

int serve_listen(struct http_server *server, const struct config *c, struct err *e)
{
    struct http_handover api = find_handover(c, c->listen);
    struct http_handover queries = find_handover(c, c->clickhouse_listen);
    char path[4200];

    /* Other ports stay open until the new ones work, so a mistake refuses no request. */
    systemd_drop_sockets(http_has_port_of, c->listen);
    systemd_drop_sockets(http_has_port_of, c->clickhouse_listen);
    (void)snprintf(path, sizeof path, "%s/tallyman.sock", c->data);
    int r = http_listen_unix(server, path, e);
    if (r != 0) {
        return r;
    }
    log_line(LOG_INFO, "serve", "listening on %s", path);
    if (c->listen[0] != '\0') {
        unsigned port = 0;
        r = http_listen_site(server, c->listen, 0, api, &port, e);
        if (r == 0) {
            log_line(LOG_INFO, "serve", "listening on %s (port %u)", c->listen, port);
            origin_set(c->public_url, c->listen, port);
        }
    }
    if (r == 0 && c->clickhouse_listen[0] != '\0') {
        unsigned port = 0;
        r = http_listen_site(server, c->clickhouse_listen, CLICKHOUSE_HTTP_SITE, queries, &port, e);
        if (r == 0) {
            log_line(LOG_INFO, "serve", "ClickHouse clients can connect to %s (port %u)",
                     c->clickhouse_listen, port);
        }
    }
    if (r == 0) {
        systemd_drop_sockets(NULL, NULL);
    }
    return r;
}
