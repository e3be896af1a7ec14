/* put_skip: finds the files of a `put` that an earlier command has already stored, and reports them
 * in their place among the others.
 *
 * A file is skipped if it lies in one of the command's folders, its content matches its record
 * (put_records.h), and the server confirms that the project still has that upload. */
#ifndef CLIENT_PUT_SKIP_H
#define CLIENT_PUT_SKIP_H

#include "client/tus_job.h"

struct put_skip {
    struct buf folders; /* the paths of the operands that are folders, each with a NUL */
    struct buf keys;    /* theirs, sorted */
    int lock;
    uint64_t begun_ms;
    struct buf files; /* struct skipped_file, in the command's order */
    struct buf texts; /* their receipts and error messages */
    size_t reported;  /* of `files` */
    size_t stored;    /* of those, how many need nothing more */
};

/* Locks the operands that are folders, waiting while another command sends one. Call it before
 * signals are caught, so that they end the wait. */
void put_skip_begin(struct put_skip *s, const struct tus_job *j, const struct client *c,
                    const char *const *operands, size_t count);
/* Appends the put_input entries that have to be sent to *to_send. `files` must outlive *s. */
int put_skip_choose(struct put_skip *s, struct tus_job *j, struct client *c, struct slice files,
                    struct buf *to_send, struct err *e) MUST_CHECK;
/* Reports the skipped files that precede the entry of to_send at `position`. */
void put_skip_report(struct put_skip *s, struct tus_job *j, struct client *c, size_t position);
/* At the end of put --verified, fails the skipped files that have changed since their receipt. */
void put_skip_recheck(struct put_skip *s, const struct tus_job *j);
void put_skip_free(struct put_skip *s);

#endif
