/* serve_cluster: what a server with `store` set does differently. */
#ifndef SERVER_SERVE_CLUSTER_H
#define SERVER_SERVE_CLUSTER_H

#include "api/manage.h"
#include "cluster/node.h"
#include "config/config.h"

struct ed25519_key;

/* A job that changes nothing, and shows that the store still runs jobs. */
struct store_probe {
    struct store_job job;
    uint64_t since_ms; /* since when it has waited; 0: it is not submitted */
};

struct serve_cluster {
    struct shared_log log;
    struct queue_copy queue;
    bool capture; /* false: the instance has only the history */
    struct store_probe probe;
    uint64_t next_check_ms; /* for obstacles */
};

/* Before anything is written. */
int serve_cluster_check(const struct config *c, struct err *e) MUST_CHECK;
/* Names the instance's logs, without connecting. `cluster` must not move afterwards. */
void serve_cluster_init(struct serve_cluster *cluster, const struct config *c,
                        const struct ed25519_key *key);
/* Checks PostgreSQL and the instance, and opens the copy of the queue if it has one. */
int serve_cluster_connect(struct serve_cluster *cluster, const struct config *c,
                          struct err *e) MUST_CHECK;
/* Also for a zeroed struct. */
void serve_cluster_close(struct serve_cluster *cluster);

/* Makes a route that no node of this instance serves respond with the reason. */
void serve_cluster_restrict(const struct serve_cluster *cluster, struct http_route *route,
                            bool for_files);
/* For http_config.unavailable. ctx is the struct manage. */
const char *serve_cluster_unavailable(void *ctx, const struct http_route *route);

#endif
