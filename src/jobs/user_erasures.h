/* user_erasures: the worker that takes each stored erasure through its steps. */
#ifndef JOBS_USER_ERASURES_H
#define JOBS_USER_ERASURES_H

#include "api/manage.h"
#include "events/cleanup/erasure_purge.h"

struct user_erasures {
    struct manage *m;
    uint64_t next_wake_ns; /* of the sender of persons */
    /* One erasure at a time runs the physical steps. The rest is its state between calls. */
    int64_t purging, purging_version;
    struct erasure_purge purge;
    bool fenced, filling, scrubbing;
};

/* Sets m->erasures. */
int user_erasures_start(struct user_erasures *all, struct manage *m, struct http_server *server,
                        struct err *e) MUST_CHECK;
/* Also if it was not started. */
void user_erasures_stop(struct user_erasures *all);

#endif
