/* replica: tallyman.sqlite on a node that is not active. It has a plain connection, and one thread
 * uses it at a time. No store may be open. */
#ifndef STORE_REPLICA_H
#define STORE_REPLICA_H

#include <stdatomic.h>

#include "store/replication/node_state.h"

struct replica {
    const char *data;   /* borrowed */
    struct sqlite3 *db; /* NULL: closed, or there is nothing that the log could continue */
    struct log_position position;
    int64_t version;
    bool state_changed; /* node_state_apply is due with the next entry */
};

/* Leaves r->db NULL if a snapshot is needed. ERR_REFUSED: the database has projects that were never
 * replicated, and must not be replaced. */
int replica_open(struct replica *r, struct err *e) MUST_CHECK;
void replica_close(struct replica *r);
/* ERR_REFUSED if the open database has projects. */
int replica_check_replaceable(const struct replica *r, struct err *e) MUST_CHECK;

/* Commits the next entry, after migrating if it has a newer schema. Returns 1 if it has an older
 * one, so that a snapshot is needed. ERR_UNSUPPORTED: this program is too old. ERR_CORRUPT: the
 * entry does not fit the rows. */
int replica_apply(struct replica *r, struct slice entry, struct err *e) MUST_CHECK;
/* Returns some free pages to the file system, if there are many. */
int replica_shrink(struct replica *r, struct err *e) MUST_CHECK;

/* Replaces the database with the synced snapshot DATA/name, and opens it. */
int replica_install(struct replica *r, const char *name, struct err *e) MUST_CHECK;
/* Writes a snapshot to the new file `to`, beside a store or a replica that may be writing. Returns
 * 1, or 0 if the database has no position in the log at the moment. */
int replica_snapshot(const char *data, const char *to, const atomic_bool *cancel,
                     struct log_position *position, struct err *e) MUST_CHECK;

/* Makes the database, which is created if necessary, the start of a new log. */
int replica_begin(const char *data, struct err *e) MUST_CHECK;
/* Makes it standalone, if there is one. */
int replica_end(const char *data, struct err *e) MUST_CHECK;

#endif
