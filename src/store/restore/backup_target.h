/* backup_target: the record of one directory or bucket, for backup_record.c and backup_status.c.
 *
 * A record is one JSON object. One that is missing or unreadable counts as no backup. */
#ifndef STORE_BACKUP_TARGET_H
#define STORE_BACKUP_TARGET_H

#include "store/restore/backup_record.h"

#define BACKUP_RECORDS_FOLDER "backups"

constexpr uint64_t BACKUP_STALE_DEFAULT_MS = UINT64_C(48) * 3600 * 1000;
constexpr size_t BACKUP_GAPS_MAX = 7;

struct backup_target {
    char file[32];   /* below the data directory */
    char name[1024]; /* an absolute path or a URL; a long one has lost its start */
    enum backup_place place;
    uint64_t started_ms; /* of the last good backup; 0: none */
    uint64_t stale_ms;   /* the age at which that is too old; 0: the target is not watched */
    /* Between its backups of different days, the latest first. 0 follows the last. */
    uint64_t gaps_ms[BACKUP_GAPS_MAX];
    uint64_t failed_ms; /* when a later run failed with `error` */
    char error[1024];
    char warning[BACKUP_WARNING_BYTES];
};

/* The file that all targets of a kind shared up to 0.12.0. It is read as one more record until the
 * next good backup of that kind. While it is empty, the records of that kind do not count. */
const char *backup_place_file(enum backup_place place);
bool backup_place_is_dismissed(const char *data, enum backup_place place);
const char *backup_place_name(enum backup_place place);

/* Reads the record of a target, or starts an empty one. Either way it gets this spelling. */
void backup_target_load(const char *data, const char *target, struct backup_target *out);
int backup_target_save(const char *data, const struct backup_target *t, struct err *e) MUST_CHECK;
/* Calls fn for every record, also for dismissed ones. fn may remove it. */
typedef void backup_target_fn(void *ctx, const struct backup_target *t);
void backup_target_each(const char *data, backup_target_fn *fn, void *ctx);

#endif
