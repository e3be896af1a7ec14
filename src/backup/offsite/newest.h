/* newest: reads single files of a bucket's backups, above all of the newest for carry_forward. */
#ifndef OFFSITE_NEWEST_H
#define OFFSITE_NEWEST_H

#include "backup/carry.h"
#include "backup/offsite/bucket.h"

/* Reads no further than the end of the file, so an error is that file's. Free `index`. */
struct offsite_file_reader {
    struct bucket *bucket;
    struct buf index;    /* of the file that is being read */
    uint64_t first, end; /* its blocks in the bucket's batch */
};
/* As restore_source.read. The first call may begin at any block. */
int offsite_file_read(struct offsite_file_reader *reader, const struct backup_entry *file,
                      uint64_t at, struct slice *out, struct err *e) MUST_CHECK;

struct offsite_newest {
    struct newest_backup backup; /* first, so that it leads to the rest */
    struct offsite_file_reader reader;
    struct snapshot snapshot;
};

/* `restored` is the number that was asked for, or 0. A failure goes to n->backup.error. */
void offsite_newest_open(struct offsite_newest *n, struct bucket *b, uint64_t restored);
void offsite_newest_close(struct offsite_newest *n);

#endif
