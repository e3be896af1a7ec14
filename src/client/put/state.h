/* state: folders.sqlite in the session directory, which is all that `put` and `resume` remember.
 *
 * Each file has one row, for its target, path and name:
 *
 *     wanted -> uploading -> [unverified ->] accepted
 *
 * An unverified row is accepted, but the command has yet to confirm that, or its delivery.
 *
 * `put` saves all of its files as wanted before the first upload, and syncs an upload's URL before
 * its first byte. Later changes ride along with the next commit: if a crash loses one, the upload
 * yields the same receipt again.
 *
 * A row belongs to a command until all rows of that command are accepted. Then those of whole
 * folders stay as records, and the others are deleted. A command that shares a file with an idle
 * one takes over all of its rows. A running command locks a byte of folders.lock for itself, and
 * one for each whole folder.
 *
 * Without a database, nothing is found and nothing is saved. */
#ifndef CLIENT_PUT_STATE_H
#define CLIENT_PUT_STATE_H

#include <pthread.h>

#include "client/put/files.h"

enum put_row_state : uint8_t { ROW_NONE, ROW_WANTED, ROW_UPLOADING, ROW_UNVERIFIED, ROW_ACCEPTED };

struct put_row {
    enum put_row_state state;
    char object_id[TUS_ID_MAX], checksum[TUS_CHECKSUM_LEN + 1], stamp[OS_FILE_STAMP_SIZE];
    char upload_url[TUS_URL_MAX]; /* "" unless it belongs to a command */
    uint64_t size_bytes;
    int64_t command; /* 0: none */
    bool may_be_link, is_forced, verified;
};

struct put_state {
    char dir[TUS_PATH_MAX]; /* "": there is no session directory */
    struct sqlite3 *db;     /* nullptr: there is no database */
    struct sqlite3_stmt *find, *want, *mark, *save;
    int lock;
    int64_t command; /* whose rows are changed */
    bool verified;   /* that command has --verified */
    bool was_reset;  /* it was damaged */
    struct buf idle; /* the other commands that this process has locked, as int64_t */
    /* Changes wait in a queue, so that the threads of several uploads share a commit. */
    pthread_mutex_t db_lock, queue_lock;
    struct buf queue;
    uint64_t queued, committed, failed; /* counts of changes, up to the last commit or failure */
    struct err failure;
};

/* Sets the directory: `given`, else $XDG_STATE_HOME/tallyman/uploads, else
 * ~/.local/state/tallyman/uploads. Call put_state_close in every case. */
int put_state_init(struct put_state *s, const char *given, bool make_dir, struct err *e) MUST_CHECK;
/* Opens or creates the database, and replaces a damaged one with a warning. With `checks`, it reads
 * all of it to find out. */
int put_state_open(struct put_state *s, bool checks, struct err *e) MUST_CHECK;
bool put_state_exists(const struct put_state *s);
void put_state_close(struct put_state *s);

/* Locks all whole folders, or none. False if another command has one. Otherwise close *fd to
 * unlock; it is negative if the directory cannot hold locks. */
bool put_state_lock_folders(const struct put_state *s, const struct put_folder *folders, int *fd);
/* Makes and locks s->command. */
void put_state_new_command(struct put_state *s);
/* False while that command is running. Otherwise it stays locked for this process. */
bool put_state_lock_command(struct put_state *s, int64_t command);

/* Other commands wait for a transaction, so read no file's content within one. put_state_end
 * commits if `result` is 0, and otherwise rolls back and returns it. */
int put_state_begin(struct put_state *s, bool writes, struct err *e) MUST_CHECK;
int put_state_end(struct put_state *s, int result, struct err *e) MUST_CHECK;

/* ---- within a transaction ---- */
int put_state_add_folder(struct put_state *s, const struct put_target *target,
                         struct put_folder *folder, struct err *e) MUST_CHECK;
int put_state_find(struct put_state *s, const struct put_file *file, struct put_row *out,
                   struct err *e) MUST_CHECK;
/* Gives the file's row to s->command. It becomes wanted, unless its upload is continued. */
int put_state_want(struct put_state *s, const struct put_file *file, size_t position,
                   bool continues, struct err *e) MUST_CHECK;
/* Commits nothing itself. */
int put_state_write_queue(struct put_state *s, struct err *e) MUST_CHECK;

/* ---- outside a transaction; any thread ---- */
int put_state_read(struct put_state *s, const struct put_file *file, struct put_row *out,
                   struct err *e) MUST_CHECK;
/* These two queue a change of the state alone, or of the upload too. The file must outlive it. */
void put_state_mark(struct put_state *s, const struct put_file *file, enum put_row_state state);
uint64_t put_state_save(struct put_state *s, const struct put_file *file,
                        const struct put_row *row);
/* Saves what the file itself says about its upload, which has no URL. */
void put_state_save_record(struct put_state *s, const struct put_file *file,
                           enum put_row_state state);
/* Returns once the change with that number is synced. UINT64_MAX stands for all. */
int put_state_sync(struct put_state *s, uint64_t change, struct err *e) MUST_CHECK;

/* For the files that work on several rows. */
extern const struct sql_scope put_state_sql;

#endif
