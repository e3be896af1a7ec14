/* drain: ends the connections of a stopping server while new ones wait for its successor.
 *
 * Closing an idle connection loses a request that is on its way, and no proxy resends a POST.
 * So idle connections stay while requests keep coming; each response closes one. They also stay
 * for HTTP_DRAIN_IDLE_MS after their last response, by when a proxy that `setup` configured has
 * closed them itself. Streams and lingering connections get no such time, because their clients
 * can resume. Only a request that is still arriving, or being processed, has all of grace_ms. */
#include "http/drain.h"

#include "http/conn.h"

#define LULL_MS  400u
#define DRAIN_MS 2000u

void http_conn_drain(struct http_conn *c)
{
    static const char message[] = "The server is stopping; send the request again.";
    const struct http_server *s = c->server;
    const struct http_request *first = TAILQ_FIRST(&c->queue);
    bool lull = c->used && s->now_ms - s->last_request_ms >= LULL_MS;
    bool due = lull || s->now_ms - s->stop_ms >= DRAIN_MS;
    bool abandoned = http_conn_idle(c) && s->now_ms - c->idle_since_ms >= HTTP_DRAIN_IDLE_MS;

    if (due && first != NULL && (first->streaming || c->want_out)) {
        http_conn_abort(c);
    } else if (due && (c->shut || abandoned)) {
        http_conn_readable(c);
        if (c->shut || http_conn_idle(c)) {
            http_conn_close(c);
        }
    } else if (s->now_ms + HTTP_SWEEP_MS >= s->grace_end_ms) {
        if (c->state == HTTP_CONN_BODY) {
            http_conn_refuse(c, TAILQ_LAST(&c->queue, http_request_list), ERR_SERVER_SHUTDOWN,
                             message);
        } else if (c->state == HTTP_CONN_HEAD && c->head_start_ms != 0) {
            http_conn_refuse_head(c, ERR_SERVER_SHUTDOWN, message);
        }
    }
}
