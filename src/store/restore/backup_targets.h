/* backup_targets: the directories or buckets that have had a good backup, and which of them have
 * failed since. With these in a record, one job's success cannot hide another job's failure.
 *
 * A target that never had a good backup is not listed, because it is usually a typing mistake. */
#ifndef STORE_BACKUP_TARGETS_H
#define STORE_BACKUP_TARGETS_H

#include "base/buf.h"

constexpr size_t BACKUP_TARGETS_MAX = 8;

struct backup_target {
    uint64_t key;       /* 0: unused */
    uint64_t failed_ms; /* of its latest run; 0 if that succeeded */
    char error[512];    /* begins with the target's name */
};

struct backup_targets {
    struct backup_target list[BACKUP_TARGETS_MAX]; /* the latest success first */
};

/* From and to the member `targets` of a record. */
void backup_targets_read(struct slice record, struct backup_targets *out);
void backup_targets_put(struct buf *out, const struct backup_targets *all);

/* `name` is a path or a URL, as the command gave it. */
void backup_targets_note_success(struct backup_targets *all, const char *name, uint64_t now_ms);
void backup_targets_note_failure(struct backup_targets *all, const char *name, const char *cause,
                                 uint64_t now_ms);
/* The error of a target that is failing, or "". */
const char *backup_targets_error(const struct backup_targets *all);

#endif
