/* Makes room when the connections or the memory for bodies are used up, so that one client cannot
 * hold them all. Nothing is taken while there is room.
 *
 * A client is an address, or the one that a trusted proxy names for a connection's latest request.
 * The Unix socket has its own room, and never loses any. */
#include <sys/param.h>

#include "base/hash.h"
#include "base/metrics.h"
#include "http/conn.h"

#define BUCKETS 4096u /* clients that share one are counted together */

/* Never 0. */
static uint16_t bucket_of(const struct http_peer *peer)
{
    return (uint16_t)(1 + crc32c(0, peer->address, http_peer_network_bytes(peer)) % (BUCKETS - 1));
}

static bool is_proxy(const struct http_server *s, const struct http_peer *peer)
{
    return peer->known && http_networks_have(&s->proxies, peer->address);
}

static uint16_t client_of_request(struct http_request *req)
{
    if (req->client_bucket == 0) {
        struct http_peer client = http_client(req, &req->server->proxies);

        req->client_bucket = bucket_of(&client);
    }
    return req->client_bucket;
}

/* 0 for a proxy's connection between two requests, which is no client's. */
static uint16_t client_of(const struct http_conn *c)
{
    struct http_request *req = TAILQ_LAST(&c->queue, http_request_list);

    if (req != NULL && req->route != NULL) {
        return client_of_request(req);
    }
    return is_proxy(c->server, &c->peer) ? 0 : bucket_of(&c->peer);
}

static bool is_counted(const struct http_conn *c)
{
    return !c->unix_socket && !c->refused && !c->away;
}

/* Whether anybody could have sent the request. */
static bool is_open(const struct http_request *req)
{
    return !req->unix_socket && (req->route == NULL || req->route->auth == HTTP_AUTH_OPEN);
}

static bool awaits_body(const struct http_conn *c)
{
    return c->state == HTTP_CONN_BODY || c->state == HTTP_CONN_ADMISSION;
}

/* ---- connections ---- */

static bool is_stale(const struct http_conn *c)
{
    return http_conn_idle(c) &&
           c->server->now_ms - c->idle_since_ms >= c->server->config.limits.idle_evict_ms;
}

/* Whether the server waits for the client, to send a request or to read a response. */
static bool awaits_client(const struct http_conn *c)
{
    return c->queue_count == 0 || (awaits_body(c) && c->queue_count == 1) ||
           (c->want_out && is_open(TAILQ_FIRST(&c->queue)));
}

/* A connection that has been idle for a while goes first. Otherwise one is taken from a client that
 * holds over twice as many as the new one's. Behind a proxy, the new one's client is not known yet,
 * and is taken to hold none. */
bool http_evict_for(struct http_server *s, int fd)
{
    unsigned held[BUCKETS] = {0};
    struct http_conn *c, *idlest = NULL, *greediest = NULL;
    struct http_peer peer = http_peer_read(fd);

    TAILQ_FOREACH(c, &s->conns, link)
    {
        held[is_counted(c) ? client_of(c) : 0]++;
    }
    held[0] = 0;
    unsigned most = 2 * held[is_proxy(s, &peer) ? 0 : bucket_of(&peer)] + 1;
    TAILQ_FOREACH(c, &s->conns, link)
    {
        if (!is_counted(c)) {
            continue;
        }
        if (is_stale(c) && (idlest == NULL || c->idle_since_ms < idlest->idle_since_ms)) {
            idlest = c;
        }
        if (awaits_client(c) && held[client_of(c)] > most) {
            most = held[client_of(c)];
            greediest = c;
        }
    }
    c = idlest != NULL ? idlest : greediest;
    if (c != NULL) {
        metric_add(METRIC_HTTP_EVICTED, 1);
        http_conn_close(c);
    }
    return c != NULL;
}

/* ---- memory ---- */

/* The connection's unfinished body, if it holds memory that may be taken. */
static struct http_request *unfinished_body(const struct http_conn *c)
{
    struct http_request *req = awaits_body(c) ? TAILQ_LAST(&c->queue, http_request_list) : NULL;

    return req != NULL && req->reserved != 0 && is_open(req) ? req : NULL;
}

/* The latest body of the client that holds most. That must be over twice what the asker's client
 * would hold, so that equals do not end each other's bodies, or else more than it and over half of
 * the budget. */
static struct http_request *greediest_body(struct http_request *asker, uint64_t n)
{
    struct http_server *s = asker->server;
    uint64_t held[BUCKETS] = {0};
    struct http_request *req, *greediest = NULL;
    struct http_conn *c;

    TAILQ_FOREACH(c, &s->conns, link)
    {
        if ((req = unfinished_body(c)) != NULL && req != asker) {
            held[client_of_request(req)] += req->reserved;
        }
    }
    uint64_t own = held[is_open(asker) ? client_of_request(asker) : 0] + asker->reserved + n;
    uint64_t most = MIN(2 * own, MAX(own, s->config.limits.body_budget_bytes / 2));
    TAILQ_FOREACH_REVERSE(c, &s->conns, http_conn_list, link)
    {
        if ((req = unfinished_body(c)) != NULL && req != asker &&
            held[client_of_request(req)] > most) {
            most = held[client_of_request(req)];
            greediest = req;
        }
    }
    return greediest;
}

/* The memory is free at once, even if the client never reads the refusal. */
static void end_body(struct http_request *req)
{
    struct http_conn *c = req->conn;

    buf_free(&req->body);
    http_budget_return(req);
    http_conn_stop_waiting(c);
    metric_add(METRIC_HTTP_EVICTED, 1);
    http_conn_refuse(c, req, ERR_OVERLOADED, NULL);
    http_conn_set_runnable(c);
}

bool http_budget_claim(struct http_request *asker, uint64_t n)
{
    for (struct http_request *req; (req = greediest_body(asker, n)) != NULL;) {
        if (http_budget_take(asker->server, asker->reserved, n)) {
            return true;
        }
        end_body(req);
        if (http_budget_take(asker->server, asker->reserved, n)) {
            return true;
        }
    }
    return false;
}
