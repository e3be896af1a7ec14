/* node_state: the table that a replicated tallyman.sqlite has in addition to the schema.
 *
 * Its row `position` says which entry of the shared log the database ends with. The other rows
 * carry what a patchset would miss: the schema version, sqlite_sequence, and the files `paused` and
 * `clickhouse-identity`. Adoption creates the table, and serving without a log drops it. */
#ifndef STORE_NODE_STATE_H
#define STORE_NODE_STATE_H

#include "base/hash.h"
#include "store/sql.h"

#define NODE_STATE_TABLE "node_state"
#define IDENTITY_FILE    "clickhouse-identity"

/* An entry is the schema version, in four bytes with the highest first, and a patchset. */
#define ENTRY_HEADER_BYTES    4
#define QUEUE_ENTRY_BYTES_MAX (512u << 20)

struct log_position {
    uint64_t entries;
    uint8_t hash[SHA256_LEN]; /* of the previous hash and the entry; random at the start */
};

struct log_position log_position_after(const struct log_position *from, struct slice entry);

/* These three return 1 for yes, 0 for no, or an error. */
int node_state_exists(struct sqlite3 *db, struct err *e) MUST_CHECK;
int node_state_position(struct sqlite3 *db, struct log_position *out, struct err *e) MUST_CHECK;
/* No, if the database was migrated and the log has no entry of that version yet. */
int node_state_is_logged(struct sqlite3 *db, struct err *e) MUST_CHECK;

/* Gives the entry of the latest node_state_note_erasure, or 0. */
int node_state_erased(struct sqlite3 *db, uint64_t *entries, struct err *e) MUST_CHECK;

/* The rest need a transaction. */
int node_state_create(struct sqlite3 *db, const char *data, struct err *e) MUST_CHECK;
int node_state_set_position(struct sqlite3 *db, const struct log_position *position,
                            struct err *e) MUST_CHECK;
/* Changes a row that nothing reads, so that the transaction needs an entry. */
int node_state_touch(struct sqlite3 *db, struct err *e) MUST_CHECK;
/* Brings the rows up to date, and writes only those that differ. */
int node_state_record(struct sqlite3 *db, const char *data, struct err *e) MUST_CHECK;
/* The reverse: makes sqlite_sequence and the files agree with the rows. */
int node_state_apply(struct sqlite3 *db, const char *data, struct err *e) MUST_CHECK;

/* These do nothing without the table. */
/* Notes that this transaction ends an erasure or a deletion, whose data earlier entries hold. */
int node_state_note_erasure(struct sqlite3 *db, struct err *e) MUST_CHECK;
/* For a database that was changed outside the log. A node then replaces it with a snapshot. */
int node_state_forget_position(struct sqlite3 *db, struct err *e) MUST_CHECK;
/* Makes the database standalone, in a transaction of its own. Another node may have gone further,
 * so its counters are raised as after a restore, unless an interrupted adoption is repeated. */
int node_state_drop(struct sqlite3 *db, bool adopting, struct err *e) MUST_CHECK;

#endif
