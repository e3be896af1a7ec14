/* pg: one libpq connection to the primary of a synchronous cluster. Calls block, but never without
 * a deadline. ERR_CONNECT means that the outcome is unknown, and closes the connection. */
#ifndef CLUSTER_PG_H
#define CLUSTER_PG_H

#include "base/err.h"
#include "base/slice.h"
#include "os/sandbox.h"

#define PG_TIMEOUT_MS_MIN 3000
#define PG_TIMEOUT_MS_MAX 30000
#define PG_PARAMETERS_MAX 8
#define PG_STATEMENTS_MAX 24

struct pg {
    const char *url;       /* borrowed */
    struct slice password; /* borrowed; may be empty */
    int timeout_ms;        /* for a silent server, and for a confirmation */
    bool lock_timed_out;   /* a statement waited too long for a row lock; its reader clears this */
    struct pg_conn *connection;
    struct pg_result *result;                /* of the last statement */
    const char *prepared[PG_STATEMENTS_MAX]; /* on this connection */
};

/* ERR_USAGE unless `url` is a libpq URL without a password. The message never quotes it. */
int pg_check_url(const char *url, struct err *e) MUST_CHECK;
/* Enters the sandbox `s`, extended by the ports and certificate files that `url` names. */
void pg_enter_sandbox(const char *url, struct sandbox *s, struct sandbox_state *state);

/* Does nothing while connected. ERR_REFUSED names a setting that makes commits unsafe. */
int pg_connect(struct pg *pg, struct err *e) MUST_CHECK;
void pg_close(struct pg *pg);

/* Runs `sql`, a string constant, as its own transaction. Parameters and results are in binary
 * format. Returns the number of rows or an error. */
int pg_run(struct pg *pg, const char *sql, const struct slice *parameters, int count,
           struct err *e) MUST_CHECK;
/* A field of the last result, valid until the next call. NULL is empty, or 0. */
struct slice pg_bytes(const struct pg *pg, int row, int column);
uint64_t pg_number(const struct pg *pg, int row, int column);

/* Waits until as many promotable replicas as synchronous_standby_names requires have flushed
 * everything that this connection has committed or seen. A successful commit does not show that: it
 * also succeeds when its wait is cancelled, the setting is emptied, or an archiver confirms it. */
int pg_confirm(struct pg *pg, struct err *e) MUST_CHECK;
/* ERR_CONNECT if too few such replicas are connected. It does not wait, or close the connection. */
int pg_check_replicas(struct pg *pg, struct err *e) MUST_CHECK;

#endif
