/* patchset: applies the changes that a SQLite session recorded to an equal database. */
#ifndef STORE_PATCHSET_H
#define STORE_PATCHSET_H

#include "store/db.h"

/* Calls `on_table` for each table that changes. Returns a SQLite result code, which is SQLITE_ABORT
 * if a row differs. Needs a transaction, which the caller must roll back after a failure. */
int patchset_apply(struct sqlite3 *db, struct slice patchset,
                   void (*on_table)(void *ctx, const char *table), void *ctx) MUST_CHECK;

#endif
