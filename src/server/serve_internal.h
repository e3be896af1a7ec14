/* What serve.c, serve_http.c and serve_node.c share. Event loop only, except serve_wake. */
#ifndef SERVER_SERVE_INTERNAL_H
#define SERVER_SERVE_INTERNAL_H

#include "api/manage.h"
#include "events/ingest/capture.h"
#include "history/ingest/history.h"
#include "server/serve_artifacts.h"
#include "server/serve_cluster.h"
#include "server/serve_delivery.h"
#include "server/serve_head.h"
#include "server/serve_pipelines.h"

struct serve {
    struct journal *journal;
    struct store *store;
    struct history *history;
    struct serve_head head;
    struct serve_cluster cluster;
    struct err node_error; /* why this node of a cluster ends */
    struct capture *capture;
    struct capture_options capture_options;
    struct http_server *server;
    struct manage manage;
    struct delivery delivery;
    struct artifacts artifacts;
    struct serve_pipelines pipelines;
    struct spawner spawner;
    bool spawner_lost; /* the sandbox forbids starting another, so the server exits */
    struct sandbox_state sandbox;
    struct http_route *routes;
    size_t route_count;
    const struct config *config;
    pthread_mutex_t wake_lock;       /* held while the loop is told (above the pool's lock), or the
                                        server goes */
    struct http_server *wake_server; /* for the checkpointer's thread */
    bool delivery_due;               /* the queue was opened late: the sink is still to start */
    struct err store_error;          /* why the queue could not be opened yet */
};

static inline bool is_clustered(const struct serve *sv)
{
    return sv->config->store[0] != '\0';
}

static inline bool captures(const struct serve *sv)
{
    return !is_clustered(sv) || sv->cluster.capture;
}

int serve_open_store(struct serve *sv, struct err *e) MUST_CHECK;
int serve_start_delivery(struct serve *sv, struct err *e) MUST_CHECK;
void serve_wake(void *ctx);

/* serve_http.c */
struct http_limits serve_limits(const struct config *c);
int serve_make_routes(struct serve *sv, struct err *e) MUST_CHECK;
int serve_listen(struct http_server *server, const struct config *c, struct err *e) MUST_CHECK;

/* serve_node.c, for a server with `store` set */
int serve_node_open(struct serve *sv, struct err *e) MUST_CHECK;
int serve_node_start(struct serve *sv, struct err *e) MUST_CHECK;
/* Opens the store after a takeover, and stops the server when the node has ended. */
/* On the active node, with the store open. */
void serve_node_tick(struct serve *sv);
void serve_node_turn(struct serve *sv);
int serve_node_stop(struct serve *sv, int r, struct err *e) MUST_CHECK;

#endif
