/* recover_database: reads what a project's recovery needs from the backup's tallyman.sqlite, in
 * any version of the schema. */
#ifndef BACKUP_RECOVER_DATABASE_H
#define BACKUP_RECOVER_DATABASE_H

#include "backup/recover.h"

/* Fills RECOVERY_QUEUED, RECOVERY_UNDONE and recovery->key_options. `tree` is the backup's data
 * directory. */
int recovery_read_database(struct recovery *recovery, const char *tree, struct err *e) MUST_CHECK;

#endif
