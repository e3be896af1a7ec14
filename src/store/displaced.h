/* displaced: notices that the open database or its WAL has lost its name, and saves the database.
 * Loop thread only. */
#ifndef STORE_DISPLACED_H
#define STORE_DISPLACED_H

#include <stdbool.h>

#include "base/err.h"

struct store;

/* False, and the store is poisoned, if the next start would not find its open files. The call that
 * finds the database displaced blocks while it copies it. */
bool store_check_files(struct store *s);
/* The same for a store that is closing. It also repeats a copy that has failed. */
void store_check_files_at_close(struct store *s);
/* Without an open store: rescue_check for the database in `data`. */
int store_check_rescued(const char *data, struct err *e) MUST_CHECK;

#endif
