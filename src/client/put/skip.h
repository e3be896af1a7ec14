/* skip: finds the files that the server already has.
 *
 * A file of a whole folder is skipped if its content matches its record and the server confirms
 * that upload. Without such a record, it is skipped if the project's newest file of that name has
 * the same content and metadata. A forced file only ever continues its own unfinished command. */
#ifndef CLIENT_PUT_SKIP_H
#define CLIENT_PUT_SKIP_H

#include "client/put/job.h"

/* Gives every file its first verdict. */
int put_skip_by_records(struct put_job *j, struct err *e) MUST_CHECK;
bool put_skip_needs_name(const struct put_file *file);
/* Decides `first`, which needs that, and as many of the following as fit the page cache. */
void put_skip_by_names(struct put_job *j, struct put_file *first);
/* With --verified: whether to ask before the verdict is acted on. Uploads and waits can take hours,
 * in which a destination can be lost. */
bool put_skip_is_outdated(const struct put_file *file);
/* Asks again about `first`, and about the following files that are still to be confirmed. */
void put_skip_ask_again(struct put_job *j, struct put_file *first);

#endif
