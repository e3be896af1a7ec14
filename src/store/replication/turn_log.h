/* turn_log: turns the changes of a transaction into an entry of the shared log (store_log). Without
 * a log, these functions do nothing. */
#ifndef STORE_TURN_LOG_H
#define STORE_TURN_LOG_H

#include "base/buf.h"
#include "store/replication/node_state.h"
#include "store/store.h"

struct turn_log {
    struct store_job touch; /* first, so that a pointer to it points to the whole */
    bool touch_queued;
    struct sqlite3_session *session;
    struct sqlite3 *reader;       /* lent by store_db while a turn waits */
    struct log_position position; /* after the last entry that was submitted */
    struct buf entry;             /* the log's while a turn waits */
    bool waiting;                 /* the transaction is open until the entry is confirmed */
    bool tick_due;
};

/* After migrating, and before any statement is prepared: SQLite empties a table without telling a
 * session that was created later. A database that is opened without a log becomes standalone. */
int turn_log_open(struct store *s, const char *path, struct err *e) MUST_CHECK;
void turn_log_close(struct store *s);
/* At the end of a turn. 1: an entry was submitted, and the turn waits. 0: no row has changed. After
 * an error, nothing was submitted and the turn must be undone. */
int turn_log_submit(struct store *s, struct err *e) MUST_CHECK;
/* After a rollback. Frees what the session recorded, and clears an error that it would repeat. */
void turn_log_undo(struct store *s);
/* Makes an entry if the log wants one. */
void turn_log_tick(struct store *s);

#endif
