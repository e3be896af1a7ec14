/* engine recover --project: gets one project's events back, and keeps everything newer. */
#ifndef CLI_RECOVER_PROJECT_H
#define CLI_RECOVER_PROJECT_H

#include "backup/offsite/bucket.h"
#include "backup/recover.h"

#define RECOVER_VERB "engine recover"

/* The command line. */
struct recover_options {
    struct client_target server;
    const char *dir;
    struct offsite_target bucket;
    uint64_t number;
    const char *project, *into, *from, *until;
    bool yes;
};

/* Stages the backup, after downloading it if it is in a bucket. Both return an exit code. */
int recover_stage(const struct recover_options *o, struct recovery *recovery);
int recover_project(const struct recover_options *o, struct recovery *recovery);

#endif
