/* queue_mark: notices that tallyman.sqlite has gone back, because somebody put an older file in its
 * place or its WAL was damaged.
 *
 * The database counts the commits in which a request changed something, and DATA/queue-mark holds a
 * copy of that count. Background work is not counted, because it is repeated if it is lost. The
 * copy is written after the commit's sync and is never synced itself, so it can lag but never lead.
 * A mark that is missing or damaged proves nothing.
 *
 * A cluster's node counts nothing: the shared log brings an older database up to date. */
#ifndef STORE_QUEUE_MARK_H
#define STORE_QUEUE_MARK_H

#include "store/store.h"

#define QUEUE_MARK_FILE "queue-mark"
#define QUEUE_MARK_SQL  "SELECT value FROM meta WHERE name = 'marked_commits'"
#define QUEUE_MARK_OLDER_TEXT                                                                      \
    "the database is older than its data directory: it lacks acknowledged changes, so events may " \
    "be lost, and revoked keys and erased users may be back. Put the newer file back, or restore " \
    "a backup. To accept the loss instead, run in the data directory: rm " QUEUE_MARK_FILE

struct queue_mark {
    int64_t commits; /* as the database has them on the disk */
    int64_t saved;   /* in the file */
    bool is_due;     /* a request has changed something in the current turn */
};

/* The count in DATA/queue-mark, or 0 if the file is missing, unreadable or damaged. */
int64_t queue_mark_read(const char *data);
/* Call it before another database takes the place of tallyman.sqlite on purpose. Durable. */
int queue_mark_remove(const char *data, struct err *e) MUST_CHECK;

/* ---- the store's side ---- */

/* Before anything is written. ERR_CORRUPT if the database has fewer commits than the mark. */
int queue_mark_open(struct store *s, struct err *e) MUST_CHECK;
/* As a turn's last write. */
int queue_mark_count(struct store *s, struct err *e) MUST_CHECK;
/* At each tick and at the stop. A failure only lets the mark lag. */
void queue_mark_save(struct store *s);

#endif
