/* foreign_rows: finds events in an external ClickHouse that have a project's name, but that this
 * database has no record of. These functions block. They only read, and neither create nor adopt
 * the table, so they may run while deliveries are paused. */
#ifndef CLICKHOUSE_FOREIGN_ROWS_H
#define CLICKHOUSE_FOREIGN_ROWS_H

#include "events/clickhouse/clickhouse.h"
#include "store/sql.h"

struct foreign_search {
    const struct clickhouse_options *target;
    struct sqlite3 *db;
    const atomic_bool *cancel;
    int64_t project;
    const char *name;
};

/* Counts rows that are older than the project, or have an event id that it cannot have issued. */
int foreign_rows_count(const struct foreign_search *search, int64_t *count,
                       struct err *e) MUST_CHECK;

enum row_owner {
    OWNER_UNKNOWN, /* the project has no witness (store/restore/review.h), or no rows */
    OWNER_SAME,
    OWNER_LATER /* the project was deleted after the backup, and another one took its name */
};
int foreign_rows_owner(const struct foreign_search *search, enum row_owner *owner,
                       struct err *e) MUST_CHECK;

#endif
