/* put_ahead: sends the next small files of a `put` or `resume` while the command waits for the
 * current one.
 *
 * A thread makes one attempt at one file, and prints nothing. The command takes the results in file
 * order, and itself repeats whatever failed once no other file is in flight, so retries, messages
 * and receipts are those of a command that sends one file at a time. A server that refuses an
 * attempt gets half as many at once from then on. */
#ifndef CLIENT_PUT_AHEAD_H
#define CLIENT_PUT_AHEAD_H

#include "client/put_skip.h"

/* Sends a list of put_input entries, and returns how many receipts were printed. With j->defer,
 * appends the accepted files to *later instead. The files of `skipped`, which may be NULL, are
 * reported in between and not counted. */
size_t put_each(struct tus_job *j, struct client *c, struct slice files, struct buf *later,
                struct put_skip *skipped);

#endif
