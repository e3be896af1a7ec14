/* fence: pauses the pipelines of a restored database, which may have an older schema. */
#ifndef STORE_FENCE_H
#define STORE_FENCE_H

#include "store/db.h"

/* Pauses all as restored, and records the earlier reason of each that was not running. */
int pipelines_fence(struct sqlite3 *db, const char *data, struct err *e) MUST_CHECK;
/* Also records the pauses of the attached database `newer`. Carry its revocations first. */
int pipelines_carry_pauses(struct sqlite3 *db, struct err *e) MUST_CHECK;

#endif
