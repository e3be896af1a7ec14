/* serve_cluster: the server with `store` set, which serves only the history, and the commands that
 * move a data directory into and out of an instance. */
#ifndef SERVER_SERVE_CLUSTER_H
#define SERVER_SERVE_CLUSTER_H

#include "config/config.h"

/* Blocks until a stop signal, or until the node ends. Call it before any thread is created. */
int serve_cluster(const struct config *c, struct err *e) MUST_CHECK;
/* Both need the server to be stopped, and report the number of events in the directory. */
int serve_cluster_adopt(const struct config *c, uint64_t *events, struct err *e) MUST_CHECK;
int serve_cluster_leave(const struct config *c, uint64_t *events, struct err *e) MUST_CHECK;

#endif
