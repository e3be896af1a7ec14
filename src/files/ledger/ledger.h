/* ledger: ledger.sqlite, which holds releases and the index of archived records.
 *
 * The server writes releases and the deliverer archives them. One database puts a withdrawal
 * and an archival of the same file in a definite order. The first release creates it. All calls
 * block, and a struct ledger belongs to one thread. */
#ifndef ARTIFACT_LEDGER_LEDGER_H
#define ARTIFACT_LEDGER_LEDGER_H

#include "files/ledger/part.h"
#include "store/sql.h"

#define LEDGER_FILE           "ledger.sqlite"
#define LEDGER_APPLICATION_ID 1414284359 /* "TLDG" */
#define LEDGER_SCHEMA         1
#define LEDGER_CHAIN_SIZE     256
#define LEDGER_GONE_MESSAGE   "the file's record was archived in the ledger"

struct ledger {
    const char *data;
    struct sqlite3 *db; /* NULL until it is opened, and if it does not exist */
};

/* These do nothing if it is open already. Close it in every case. */
int ledger_open(struct ledger *l, struct err *e) MUST_CHECK;
int ledger_create(struct ledger *l, struct err *e) MUST_CHECK;
/* For verify and backup: changes no file. */
int ledger_open_read_only(struct ledger *l, struct err *e) MUST_CHECK;
void ledger_close(struct ledger *l);
int ledger_make_schema(struct sqlite3 *db, struct err *e) MUST_CHECK;

/* ledger_end commits and syncs if result is 0, and otherwise rolls back and returns it. */
int ledger_begin(struct ledger *l, struct err *e) MUST_CHECK;
int ledger_end(struct ledger *l, int result, struct err *e) MUST_CHECK;

/* Backup and verify hold LOCK_SH, so that no record moves while they read. The deliverer tries
 * LOCK_EX | LOCK_NB and may get ERR_LOCKED. Pass *fd to ledger_unlock in every case. */
int ledger_lock(const char *data, int how, int *fd, struct err *e) MUST_CHECK;
void ledger_unlock(int fd);

/* The current project's chain: its name, then ".CUTOFF" if an earlier one was deleted. */
int ledger_chain_of(const char *data, const char *project, char out[LEDGER_CHAIN_SIZE],
                    struct err *e) MUST_CHECK;

struct ledger_entry {
    enum { LEDGER_ABSENT, LEDGER_RELEASED, LEDGER_ARCHIVED } state;
    char chain[LEDGER_CHAIN_SIZE];
    int64_t released_ms;                    /* of LEDGER_RELEASED */
    int64_t part, frame_offset, frame_size; /* of LEDGER_ARCHIVED */
};
int ledger_find(struct ledger *l, const char *object_id, struct ledger_entry *out,
                struct err *e) MUST_CHECK;
/* 1, 0 or an error. */
int ledger_is_archived(struct ledger *l, const char *object_id, struct err *e) MUST_CHECK;
/* ERR_NOT_FOUND unless the entry belongs to the current project of that name. NULL allows any. */
int ledger_check_owner(struct ledger *l, const struct ledger_entry *entry, const char *project,
                       struct err *e) MUST_CHECK;
/* Appends the members "record" and "archive" of an archived file. If its project was deleted, only
 * an `admin` gets its names. */
int ledger_put_archived(struct ledger *l, const char *object_id, const struct ledger_entry *entry,
                        bool admin, struct buf *out, struct err *e) MUST_CHECK;
/* Opens the ledger for one look-up. ERR_GONE if the file is archived, with those members in *out
 * unless it is NULL; 0 if it is not. */
int ledger_look_up(const char *data, const char *object_id, struct buf *out,
                   struct err *e) MUST_CHECK;
/* Appends a record or proof without its "storage", which only operators may see. */
void ledger_put_public(struct buf *out, const char *name, struct slice object);

/* Inside a transaction. The file must be verified and LEDGER_ABSENT. */
int ledger_release(struct ledger *l, const struct delivery_view *file, struct err *e) MUST_CHECK;
int ledger_withdraw(struct ledger *l, const char *object_id, struct err *e) MUST_CHECK;

#endif
