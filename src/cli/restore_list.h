/* restore --list: the backups of a directory or bucket, read from their lists alone. */
#ifndef CLI_RESTORE_LIST_H
#define CLI_RESTORE_LIST_H

#include "backup/backup_list.h"
#include "backup/offsite/bucket.h"

/* Prints one line for each, newest first. Returns the exit code. */
int restore_list(const char *dir, const struct offsite_target *bucket, bool json);
/* Names a backup to use instead of the damaged one, whose number is 0 if it is the latest. It
 * passes over those that share the `damaged` file, whose path is "" if no one file is at fault. */
void restore_suggest_verified(const char *dir, const struct offsite_target *bucket, uint64_t failed,
                              const struct backup_entry *damaged);

#endif
