/* backup_record: how the backups to each target went. A target is a directory or a bucket.
 * `tallyman backup` runs in another process, so it leaves one small file for each target in
 * DATA/backups, which the server reads. */
#ifndef STORE_BACKUP_RECORD_H
#define STORE_BACKUP_RECORD_H

#include "base/buf.h"
#include "base/err.h"

#define BACKUP_WARNING_BYTES 512
#define BACKUP_FILES_WARNING                                                                    \
    "damaged or missing data was left out: restore each file that `tallyman verify` names, or " \
    "for an upload run `tallyman park give-up ID`"

enum backup_place { BACKUP_LOCAL, BACKUP_OFFSITE, BACKUP_PLACES };

/* ---- backup_record.c: for the commands ---- */

/* `target` is a directory as the command named it, or begins with a bucket's s3:// URL. */
struct backup_success {
    const char *target;
    uint64_t started_ms;
    uint64_t previous_ms; /* when the target's backup before this one started; 0: it had none */
    uint64_t every_ms;    /* the time between two runs of a schedule; 0: there is none */
    const char *warning;  /* what is wrong although the backup was made, or "" */
};
int backup_record_success(const char *data, const struct backup_success *run,
                          struct err *e) MUST_CHECK;
/* Keeps the time of the last success. */
int backup_record_failure(const char *data, const char *target, const char *cause,
                          struct err *e) MUST_CHECK;
/* For a schedule that begins before a run is due. `started_ms` is of the target's last good backup,
 * or 0. */
int backup_record_schedule(const char *data, const char *target, uint64_t started_ms,
                           uint64_t every_ms, struct err *e) MUST_CHECK;

/* ---- backup_status.c: for the server ---- */

/* Whether a backup was ever tried, or the operator has left an empty record. */
bool backup_record_exists(const char *data);
/* When the last good backup started, or 0. */
uint64_t backup_record_last(const char *data, enum backup_place place);

/* Updates the server's metrics and problems. Also writes the status field, unless `out` is NULL. */
void backup_record_report(const char *data, struct buf *out);

#endif
