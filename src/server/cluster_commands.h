/* cluster_commands: what `tallyman cluster` does. */
#ifndef SERVER_CLUSTER_COMMANDS_H
#define SERVER_CLUSTER_COMMANDS_H

#include "config/config.h"

struct cluster_adopted {
    uint64_t events;
    bool capture; /* also if an earlier run added it */
};

struct cluster_left {
    uint64_t events;
    struct err unverified; /* code 0: PostgreSQL has nothing that the directory lacks */
};

/* Both need the server to be stopped, and report the number of events in the history. */
int cluster_adopt(const struct config *c, bool capture, struct cluster_adopted *out,
                  struct err *e) MUST_CHECK;
/* Unless `confirmed`, this fails and changes nothing where it would set out->unverified. */
int cluster_leave(const struct config *c, bool confirmed, struct cluster_left *out,
                  struct err *e) MUST_CHECK;
/* Needs a running node. Reports the number of entries that the new snapshot contains. */
int cluster_snapshot(const struct config *c, uint64_t *entries, struct err *e) MUST_CHECK;

#endif
