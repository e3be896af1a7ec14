/* What the files of the session table share: the state of one project's rows. */
#ifndef QUERY_TABLE_SESSION_PLAN_H
#define QUERY_TABLE_SESSION_PLAN_H

#include "events/query_table/query_table_internal.h"
#include "events/query_table/session_table.h"
#include "events/schema/derived.h"

#define STALE_HOURS_MAX 200

/* The numbers are text, for the statements of session_table.sql. */
struct session_plan {
    struct buf project; /* a literal */
    char last_version[NUMBER_BYTES];
    char until[NUMBER_BYTES];              /* events received from then on have no parts */
    char hours[STALE_HOURS_MAX * 8 + 1];   /* of arrival since 1970, whose parts are out of date */
    bool intact, needs_repair, incomplete; /* the last: some events of the period have no parts */
    uint64_t events, parts, threads;
};

/* `period` may be NULL. Parts that meet `unwanted`, unless it is NULL, count as out of date. */
void session_plan_read(struct script *s, struct session_plan *plan, const char *project,
                       const struct session_period *period, const struct buf *unwanted);
/* Expands `sql` with the plan's values and `more`, which may be NULL. */
void session_plan_put(struct buf *out, const struct session_plan *plan, const char *sql,
                      const struct sql_value *more);

#endif
