/* carry: keeps the restore of an older backup from undoing the erasures, deletions and revocations
 * that the newest backup at the same place has. */
#ifndef BACKUP_CARRY_H
#define BACKUP_CARRY_H

#include "backup/backup.h"

struct newest_backup {
    uint64_t number;  /* 0: the restored one is the newest, or `error` is set */
    struct err error; /* why it cannot be read */
    const char *dir;  /* NULL: it is read from `source` */
    struct restore_source source;
};

/* Removes what carry_forward added before an interruption. Call it before files are restored. */
int carry_reset(const char *data, struct err *e) MUST_CHECK;
/* Fills the last part of *out. A newest backup that cannot be read is no error: it leaves
 * UNREVIEWED_FILE. */
int carry_forward(const char *data, const struct newest_backup *newest, uint64_t undo_from_ms,
                  struct restore_result *out, struct err *e) MUST_CHECK;

#endif
