/* carry: keeps the restore of an older backup from undoing the erasures, deletions and revocations
 * that the newest intact backup at the same place has. */
#ifndef BACKUP_CARRY_H
#define BACKUP_CARRY_H

#include "backup/backup.h"

/* One of the backups after the restored one, at first the newest. */
struct newest_backup {
    uint64_t restored;
    uint64_t number;     /* 0: there is none, or `error` is set */
    struct err error;    /* why it cannot be read */
    uint64_t started_ms; /* for lists up to 0.6.0, which lack it; may be 0 */
    const char *dir;     /* NULL: it is read from `source` */
    struct restore_source source;
    /* Moves to the newest of them with a number under `below`. */
    void (*seek)(struct newest_backup *n, uint64_t below);
};

/* For a directory, which it borrows. `restored` is the number that was asked for, or 0. */
void carry_find_newest(const char *dir, uint64_t restored, struct newest_backup *out);

/* Removes what carry_forward added before an interruption. Call it before files are restored. */
int carry_reset(const char *data, struct err *e) MUST_CHECK;
/* Fills the last part of *out. A later backup that cannot be read is no error: it leaves
 * UNREVIEWED_FILE, and the one before it is tried. */
int carry_forward(const char *data, struct newest_backup *newest, uint64_t undo_from_ms,
                  struct restore_result *out, struct err *e) MUST_CHECK;

#endif
