/* copy_file: the file that receives a copy of a database. SQLite sees it as empty and writes every
 * page, but only pages that differ from the file's old content reach the disk. That content is
 * never interpreted, so it may be anything.
 *
 * It takes no locks, which an SMB share would refuse, and syncs nothing. One is open at a time. */
#ifndef STORE_COPY_FILE_H
#define STORE_COPY_FILE_H

#include <stdint.h>

#include "base/err.h"

struct page_scrub;
struct sqlite3;

/* Creates the file if it is missing. Call copy_file_close in any case. */
int copy_file_open(const char *path, struct sqlite3 **db, struct err *e) MUST_CHECK;
/* Has every page that follows pass through `scrub`, which is borrowed. */
void copy_file_scrub(struct page_scrub *scrub, uint32_t page_bytes);
/* If `result` is 0, cuts off the rest of the old content. Returns the first failure of a call on
 * the file, or else `result`. */
int copy_file_close(struct sqlite3 *db, int result, struct err *e) MUST_CHECK;

#endif
