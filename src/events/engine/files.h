/* files: the engine's directory and the configuration it starts with.
 *
 * DIR/data     ClickHouse's own        DIR/empty       where the process works, with nothing in it
 * DIR/config.xml, DIR/users.xml        written anew at every start
 * Blocks: yes (start only). */
#ifndef ENGINE_FILES_H
#define ENGINE_FILES_H

#include "base/err.h"
#include "base/slice.h"
#include "events/engine/budget.h"

/* ClickHouse rewrites a part for a deletion only if 110% of its size is free, and the disk reserve
 * (store/disk_reserve.c) keeps a 16th of the disk for that. So no part may be larger than this
 * share of the disk. */
#define PARTS_PER_DISK 20

/* Makes DIR and what is in it, and makes DIR/empty the working directory. ERR_IO, ERR_NO_SPACE, or
 * ERR_REFUSED when a directory lies in DIR/empty (files there are removed). */
int files_prepare(const char *dir, const struct budget *budget, struct err *e) MUST_CHECK;

/* Replaces DIR/config.xml, adding the XML elements in `extra`. */
int files_write_config(const char *dir, const struct budget *budget, const char *extra,
                       struct err *e) MUST_CHECK;

/* Syncs the directories that hold the names of what the first start made: DIR's own, DIR, and those
 * of DIR/data down to the tables (not the parts in them: run_owner.c syncs the table after each
 * insert). From DIR/empty, before the first insert is answered: else a power cut could take the
 * tables with acknowledged rows in them. ERR_IO. */
int files_sync_names(struct err *e) MUST_CHECK;

#endif
