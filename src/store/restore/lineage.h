/* lineage: checks whether one copy of tallyman.sqlite is a later state of another. */
#ifndef STORE_LINEAGE_H
#define STORE_LINEAGE_H

#include "base/err.h"

/* Takes the paths of two databases that no server has open. Sets *used if the older one has ever
 * had a project. ERR_REFUSED: the newer one does not continue it, and e->text says why.
 * ERR_CORRUPT: one of them is damaged. ERR_IO, ERR_NO_MEMORY. */
int store_check_lineage(const char *older, const char *newer, bool *used, struct err *e) MUST_CHECK;

#endif
