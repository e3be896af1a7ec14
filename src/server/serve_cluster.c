/* Endpoints that an instance lacks keep their paths and error formats. */
#include "server/serve_cluster.h"

#include "backup/backup.h"
#include "history/proofs/head_key.h"
#include "history/proofs/signed_head.h"

int serve_cluster_check(const struct config *c, struct err *e)
{
    if (backup_exists(c->data, HEAD_KEY_FILE, NULL) == 0) {
        return err_set(e, ERR_REFUSED,
                       "%.150s/" HEAD_KEY_FILE " is missing; copy it from another node, or create "
                       "the instance with `tallyman cluster adopt`",
                       c->data);
    }
    return 0;
}

void serve_cluster_init(struct serve_cluster *cluster, const struct config *c,
                        const struct ed25519_key *key)
{
    uint8_t public_key[ED25519_PUBLIC_LEN];

    cluster->log.pg = (struct pg){.url = c->store,
                                  .password = buf_slice(&c->store_password),
                                  .timeout_ms = PG_TIMEOUT_MS_MAX};
    cluster->log.instance = c->instance;
    if (key != NULL) {
        ed25519_public(key, public_key);
        signed_head_key_id(public_key, cluster->log.key_id);
    }
    queue_copy_init(&cluster->queue, c->data, &cluster->log);
}

int serve_cluster_connect(struct serve_cluster *cluster, const struct config *c, struct err *e)
{
    struct shared_head head;
    int r = pg_connect(&cluster->log.pg, e);

    r = r != 0 ? r : shared_log_head(&cluster->log, &head, e);
    if (r != 0) {
        return r;
    }
    cluster->capture = head.capture;
    if (!head.capture && c->clickhouse_listen[0] != '\0') {
        return err_set(e, ERR_USAGE,
                       "clickhouse_listen cannot be used with store, because instance \"%s\" has "
                       "no events; see `tallyman cluster adopt --capture`",
                       c->instance);
    }
    if (head.capture && c->clickhouse_url[0] == '\0') {
        return err_set(
            e, ERR_USAGE,
            "instance \"%s\" captures events, so set clickhouse_url as on its other nodes",
            c->instance);
    }
    return head.capture ? queue_copy_open(&cluster->queue, e) : 0;
}

void serve_cluster_close(struct serve_cluster *cluster)
{
    queue_copy_close(&cluster->queue);
    shared_log_close(&cluster->log);
}

static bool is_served_by_every_node(const struct http_route *route)
{
    static const char *const paths[] = {"/healthz", "/readyz", "/metrics", "/api/v1/status"};

    for (size_t i = 0; route->site == 0 && i < sizeof paths / sizeof *paths; i++) {
        if (strcmp(route->path, paths[i]) == 0) {
            return true;
        }
    }
    return false;
}

static bool is_for_history(const struct http_route *route)
{
    return route->auth == HTTP_AUTH_HISTORY || strcmp(route->path, "/api/v1/seal") == 0 ||
           slice_starts(slice_cstr(route->path), SLICE("/api/v1/erasures"));
}

static void refuse_all_but_history(void *ctx, struct http_request *req)
{
    (void)ctx;
    http_answer_error(req, ERR_HISTORY_ONLY,
                      "this server runs with --store and serves only the history",
                      (struct slice){0});
}

static void refuse_files(void *ctx, struct http_request *req)
{
    (void)ctx;
    http_answer_error(req, ERR_NOT_REPLICATED,
                      "files are not replicated; upload them to a server without --store",
                      (struct slice){0});
}

void serve_cluster_restrict(const struct serve_cluster *cluster, struct http_route *route,
                            bool for_files)
{
    if (cluster->capture ? !for_files : is_served_by_every_node(route) || is_for_history(route)) {
        return;
    }
    route->ctx = NULL;
    route->on_head = route->on_request = cluster->capture ? refuse_files : refuse_all_but_history;
    route->on_options = route->on_overflow = NULL;
}

const char *serve_cluster_unavailable(void *ctx, const struct http_route *route)
{
    const struct manage *m = ctx;

    if (manage_is_serving(m) || (route != NULL && (route->on_head == refuse_files ||
                                                   route->on_head == refuse_all_but_history ||
                                                   is_served_by_every_node(route)))) {
        return NULL;
    }
    return node_role(m->node) == NODE_STANDBY
               ? "this node is a standby; use the node whose /readyz returns 200"
               : "PostgreSQL has not confirmed that this node is still active";
}
