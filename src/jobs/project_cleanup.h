/* project_cleanup: the worker that removes what deleted projects leave behind. */
#ifndef JOBS_PROJECT_CLEANUP_H
#define JOBS_PROJECT_CLEANUP_H

#include "api/manage.h"
#include "events/cleanup/project_rows.h"
#include "files/ingest/artifact.h"

struct project_cleanup {
    struct manage *m;
    struct artifact *tus;
    struct project_rows rows;
};

/* Sets m->cleanup. Start it after every sender in m, and stop it before them. */
int project_cleanup_start(struct project_cleanup *c, struct manage *m, struct artifact *tus,
                          struct http_server *server, struct err *e) MUST_CHECK;

#endif
