/* The health endpoints, and the list of all management routes. /readyz says
 * whether events would be taken now, and if not, which store is in the way and why. */
#include "api/manage.h"

#include <stdio.h>

#include "api/api.h"
#include "api/metrics_endpoint.h"
#include "base/ensure.h"
#include "base/stall.h"
#include "cluster/node.h"

static void healthz(void *ctx, struct http_request *req)
{
    (void)ctx;
    http_answer(req, 200, "application/json", SLICE("{\"status\":\"alive\"}"));
}

static void not_ready(struct http_request *req, const char *cause, const char *store,
                      const char *detail)
{
    struct buf b = {0};

    buf_put_cstr(&b, "{\"status\":\"not_ready\"");
    jw_cstr(&b, "cause", cause);
    if (store != NULL) {
        jw_cstr(&b, "store", store);
    }
    jw_cstr(&b, "detail", detail);
    buf_put_char(&b, '}');
    http_answer(req, 503, "application/json",
                b.failed ? SLICE("{\"status\":\"not_ready\"}") : buf_slice(&b));
    buf_free(&b);
}

bool manage_is_serving(const struct manage *m)
{
    return m->node == NULL ||
           (node_serving(m->node) && (m->store != NULL || node_store_log(m->node) == NULL));
}

bool manage_has_queue(const struct manage *m)
{
    return m->node == NULL || m->store != NULL;
}

static void readyz(void *ctx, struct http_request *req)
{
    struct manage *m = ctx;
    struct journal_status j;
    struct store_status s = {0};
    const char *stalled = stall_find();

    journal_get_status(m->journal, &j);
    if (m->store != NULL) {
        store_get_status(m->store, &s);
    } else if (m->store_cause != NULL) {
        s.no_space = true;
        (void)snprintf(s.cause, sizeof s.cause, "%s", m->store_cause);
    }
    if (j.damaged && j.poisoned) {
        not_ready(req, "damaged", "journal", j.cause);
    } else if (j.poisoned) {
        not_ready(req, "writer_poisoned", "journal", j.cause);
    } else if (s.poisoned) {
        not_ready(req, "store_poisoned", "queue", s.cause);
    } else if (stalled != NULL) {
        not_ready(req, "store_stalled", stalled, "it has work but commits nothing");
    } else if (j.no_space) {
        not_ready(req, "no_space", "journal", j.cause);
    } else if (j.indexing || j.index_full) {
        char detail[128];

        (void)snprintf(detail, sizeof detail,
                       j.indexing
                           ? "index: %u of %u generations"
                           : "index: its files cannot be written, so keys are held in memory",
                       j.indexed, j.index_total);
        not_ready(req, "indexing", "journal", detail);
    } else if (s.no_space) {
        not_ready(req, "no_space", "queue", s.cause);
    } else if (!manage_is_serving(m)) {
        not_ready(req, node_role(m->node) == NODE_STANDBY ? "standby" : "cluster_unavailable",
                  "journal", "");
    } else if (m->stopping) {
        not_ready(req, "stopping", NULL, "");
    } else {
        http_answer(req, 200, "application/json", SLICE("{\"status\":\"ready\"}"));
    }
}

size_t manage_routes(struct manage *m, struct http_route *out)
{
    size_t count = 0;

    out[count++] = (struct http_route){"/healthz", .auth = HTTP_AUTH_OPEN, .on_request = healthz};
    out[count++] = (struct http_route){"/readyz", .auth = HTTP_AUTH_OPEN, .on_request = readyz};
    out[count++] =
        (struct http_route){"/metrics", .auth = HTTP_AUTH_TOKEN, .on_request = metrics_endpoint};
    for (size_t i = 0; i < count; i++) {
        out[i].methods = HTTP_GET;
        out[i].shape = HTTP_SHAPE_API;
        out[i].ctx = m;
    }
    for (size_t i = 0; operation_at(i) != NULL; i++) {
        ensure(count < MANAGE_ROUTES_MAX);
        m->routes[i] = (struct operation_route){.m = m, .op = operation_at(i)};
        out[count++] = operation_http_route(&m->routes[i]);
    }
    return count;
}
