/* recover: gets events back from a backup, while the server runs.
 *
 * The server's sandbox cannot read the backup. So this attaches the backup's parts to a temporary
 * table, and the server then inserts their rows (guard_settle, project_recovery_run). */
#ifndef BACKUP_RECOVER_H
#define BACKUP_RECOVER_H

#include "backup/backup.h"

/* Fill the first part, and set `lock` to -1. */
struct recovery {
    const char *data;
    const char *engine_data; /* the data directory of the engine that gets the table */
    /* If until_ms is 0, the lost parts are staged. Otherwise this period's days or months are. */
    uint64_t from_ms, until_ms;
    const char *project; /* NULL if the lost parts are staged */

    struct backup_about about;
    uint64_t parts;      /* copied from the backup */
    struct buf complete; /* for guard_settle */
    /* A line of options for `key create`, for each public key that only the backup has. */
    struct buf key_options;
    struct err database_error; /* why the project's keys and queued events are unknown */
    struct net *engine;
    int lock; /* keeps backups and other recoveries away from the engine */
};

/* `number` 0 is the latest backup. ERR_CORRUPT: the backup is damaged. ERR_REFUSED: it is of
 * another instance, or has no events. */
int recovery_stage(struct recovery *out, const char *dir, uint64_t number,
                   struct err *e) MUST_CHECK;
/* Runs a statement on the engine that has the table. */
int recovery_execute(const struct recovery *recovery, const char *sql, struct err *e) MUST_CHECK;
/* Drops the table. Call it in any case. */
void recovery_end(struct recovery *recovery);

#endif
