/* spool: copies standard input to a file in the session directory, because the server needs its
 * size and checksum before the first byte. */
#ifndef CLIENT_PUT_SPOOL_H
#define CLIENT_PUT_SPOOL_H

#include "client/put/files.h"

/* The file is named after the target, the name and the content, so a repeated command continues the
 * same upload. */
int put_spool_write(const char *dir, struct client *c, const struct put_target *target,
                    const char *filename, char path[TUS_PATH_MAX], struct err *e) MUST_CHECK;
/* True if the path has the name of such a copy. */
bool put_spool_is_one(const char *path);
/* Reports each copy in dir that is not being written, and returns their number. */
size_t put_spool_report_all(const char *dir);
/* Removes the file if put_spool_write created it in dir. */
void put_spool_remove(const char *dir, const char *path);

#endif
