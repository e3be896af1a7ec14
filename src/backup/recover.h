/* recover: gets the embedded engine's lost events back from a backup, while the server runs.
 *
 * The server's sandbox cannot read the backup. So this attaches the backup's parts to a temporary
 * table, and the server then inserts their rows (guard_settle). */
#ifndef BACKUP_RECOVER_H
#define BACKUP_RECOVER_H

#include "backup/backup.h"

struct recovery {
    struct backup_about about;
    uint64_t parts;      /* copied from the backup */
    struct buf complete; /* for guard_settle */
    int lock;            /* keeps backups and other recoveries away from the engine; -1 */
};

/* `number` 0 is the latest backup. ERR_CORRUPT: the backup is damaged. ERR_REFUSED: it is of
 * another instance, or has no events. Call recovery_end in any case. */
int recovery_stage(struct recovery *out, const char *data, const char *dir, uint64_t number,
                   struct err *e) MUST_CHECK;
void recovery_end(struct recovery *recovery);

#endif
