/* Connects the pipelines to the server, and supervises their relay process. Event loop only. */
#ifndef SERVER_SERVE_PIPELINES_H
#define SERVER_SERVE_PIPELINES_H

#include "api/manage.h"
#include "config/config.h"
#include "pipeline/pipelines.h"
#include "server/child.h"
#include "server/spawner.h"

struct relay_command {
    char program[4300];
    char *argv[10];
};

struct serve_pipelines {
    struct pipelines all;
    struct relay_command command;
    struct spawner *spawner;
    struct child relay;
};

int serve_pipelines_add_command(const struct config *c, struct spawner *s,
                                struct err *e) MUST_CHECK;
/* Sets m->pipelines. The spawner may be NULL. ERR_USAGE: the key file is in the data directory. */
int serve_pipelines_init(struct serve_pipelines *p, const struct config *c, struct spawner *spawner,
                         struct manage *m, struct err *e) MUST_CHECK;
/* About once a second, once event delivery has started. */
void serve_pipelines_tick(struct serve_pipelines *p, const struct manage *m,
                          struct http_server *server);
/* Before event delivery stops. A zeroed struct is allowed. */
void serve_pipelines_stop(struct serve_pipelines *p);

#endif
