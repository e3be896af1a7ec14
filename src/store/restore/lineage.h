/* lineage: checks whether one copy of tallyman.sqlite is a later state of another. */
#ifndef STORE_LINEAGE_H
#define STORE_LINEAGE_H

#include "base/buf.h"
#include "base/err.h"

/* Appends all that the check needs of a database. The record holds no names or event data. */
int store_read_lineage(const char *path, struct buf *record, struct err *e) MUST_CHECK;
/* Compares the record of an older database with the one at `path`. Sets *used if the older one has
 * ever had a project. ERR_REFUSED: the newer one has a lower count, which e->text names.
 * ERR_CONFLICT: it has other projects. ERR_CORRUPT: one is damaged. ERR_IO, ERR_NO_MEMORY. */
int store_check_lineage(struct slice record, const char *path, bool *used,
                        struct err *e) MUST_CHECK;

#endif
