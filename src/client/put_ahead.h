/* put_ahead: sends the next small files of a `put` while the command waits for the current one.
 *
 * A thread makes one attempt at one file, and prints nothing. The command takes the results in file
 * order, and itself repeats whatever failed once no other file is in flight, so retries, messages
 * and receipts are those of a command that sends one file at a time. A server that refuses an
 * attempt gets half as many at once from then on. */
#ifndef CLIENT_PUT_AHEAD_H
#define CLIENT_PUT_AHEAD_H

#include "client/tus_job.h"

struct put_ahead;

/* NULL without memory; the other functions then send nothing ahead. */
struct put_ahead *put_ahead_new(const struct tus_job *j, const struct client *c);
/* Call it for each file in turn, with the list from that file on. Returns the file if the server
 * has accepted it, for tus_job_finish, and NULL if the caller has to send it. */
struct tus_attempt *put_ahead_take(struct put_ahead *a, struct slice files);
/* Only after the last file was taken. */
void put_ahead_free(struct put_ahead *a);

#endif
