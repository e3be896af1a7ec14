/* ahead: sends the next small files of a `put` or `resume` while the command waits for the current
 * one.
 *
 * A thread makes one attempt at one file, and prints nothing. The command takes the results in file
 * order, and itself repeats whatever failed once no other file is in flight, so retries, messages
 * and receipts are those of a command that sends one file at a time. A server that refuses an
 * attempt gets half as many at once from then on. */
#ifndef CLIENT_PUT_AHEAD_H
#define CLIENT_PUT_AHEAD_H

#include "client/put/send.h"

struct put_ahead;

/* nullptr without memory; the other functions then send nothing ahead. */
struct put_ahead *put_ahead_new(const struct put_job *j);
/* Call it in turn for each file whose verdict is PUT_SEND. Returns its attempt if the server has
 * accepted it, for put_attempt_finish, and nullptr if the caller has to send it. */
struct put_attempt *put_ahead_take(struct put_ahead *a, struct put_file *file);
/* Only after the last file was taken. */
void put_ahead_free(struct put_ahead *a);

#endif
