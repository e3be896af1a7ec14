/* backup_record: how the last backups of a data directory went. `tallyman backup` runs in another
 * process, so it leaves one small file for each kind, which the server reads. */
#ifndef STORE_BACKUP_RECORD_H
#define STORE_BACKUP_RECORD_H

#include "base/buf.h"
#include "base/err.h"

#define BACKUP_WARNING_BYTES 512
#define BACKUP_FILES_WARNING                                                                    \
    "damaged or missing data was left out: restore each file that `tallyman verify` names, or " \
    "for an upload run `tallyman park give-up ID`"

enum backup_place { BACKUP_LOCAL, BACKUP_OFFSITE, BACKUP_PLACES };

/* `target` is the directory or the bucket's URL, as the command named it. `stale_ms` is the age at
 * which a schedule is overdue, or 0 without a schedule. `warning` says what is wrong although the
 * backup was made, or is "". */
int backup_record_success(const char *data, enum backup_place place, const char *target,
                          uint64_t started_ms, uint64_t stale_ms, const char *warning,
                          struct err *e) MUST_CHECK;
/* Keeps the time of the last success. */
int backup_record_failure(const char *data, enum backup_place place, const char *target,
                          const char *cause, struct err *e) MUST_CHECK;

/* Whether a backup was ever tried, or the operator has left an empty record. */
bool backup_record_exists(const char *data);
/* When the last good backup started, or 0. */
uint64_t backup_record_last(const char *data, enum backup_place place);

/* Updates the server's metrics and problems. Also writes the status field, unless `out` is NULL. */
void backup_record_report(const char *data, struct buf *out);

#endif
