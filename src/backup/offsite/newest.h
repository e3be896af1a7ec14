/* newest: reads single files of a bucket's newest backup, for carry_forward. */
#ifndef OFFSITE_NEWEST_H
#define OFFSITE_NEWEST_H

#include "backup/carry.h"
#include "backup/offsite/bucket.h"

struct offsite_newest {
    struct newest_backup backup;
    struct bucket *bucket;
    struct snapshot snapshot;
    struct buf index; /* of the file that is being read */
};

/* `restored` is the number that was asked for, or 0. A failure goes to n->backup.error. */
void offsite_newest_open(struct offsite_newest *n, struct bucket *b, uint64_t restored);
void offsite_newest_close(struct offsite_newest *n);

#endif
