/* duplicates: the search for second copies, for a caller outside the table's jobs. */
#ifndef EVENTS_TABLE_DUPLICATES_H
#define EVENTS_TABLE_DUPLICATES_H

#include "events/clickhouse/script.h"
#include "store/db.h"

/* Leaves one copy of each event that was corrected or deleted. `db` is tallyman.sqlite. */
void duplicates_remove_revised(struct script *s, struct sqlite3 *db);

#endif
