/* serve: connects the stores, endpoints and background workers into one server. */
#ifndef SERVER_SERVE_H
#define SERVER_SERVE_H

#include "config/config.h"
#include "history/ingest/history.h"

/* Blocks until a stop signal or a fatal error. Call it before any thread is created. */
int serve_run(const struct config *c, struct err *e) MUST_CHECK;

/* Shared with serve_cluster.c. */
struct http_limits serve_limits(const struct config *c);
/* The HOST[:PORT] of public_url, or empty. */
struct slice serve_public_host(const struct config *c);
int serve_listen(struct http_server *server, const struct config *c, struct err *e) MUST_CHECK;
int serve_open_journal(const struct config *c, bool threads, struct journal **out,
                       struct err *e) MUST_CHECK;
struct history *serve_new_history(const struct config *c, struct journal *journal,
                                  const struct ed25519_key *key);

#endif
