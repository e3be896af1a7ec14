/* displaced: the tail that a server saved because it had lost its name. */
#ifndef JOURNAL_DISPLACED_H
#define JOURNAL_DISPLACED_H

#include "base/err.h"

/* Without an open journal: rescue_check for the tail in `data`. */
int journal_check_rescued(const char *data, struct err *e) MUST_CHECK;

#endif
