/* What the files of the session table share: the state of one project's rows. */
#ifndef QUERY_TABLE_SESSION_PLAN_H
#define QUERY_TABLE_SESSION_PLAN_H

#include "events/schema/derived.h"
#include "events/table/query_table_internal.h"
#include "events/table/sessions/session_table.h"

#define STALE_HOURS_MAX  200
#define STALE_SLICES_MAX 48 /* each is a condition of its own in a report */
#define HOUR_MS          3600000ull

/* The numbers are text, for the statements of session_table.sql. */
struct session_plan {
    struct buf project; /* a literal */
    char last_version[NUMBER_BYTES];
    char until[NUMBER_BYTES];            /* events received from then on have no parts */
    char hours[STALE_HOURS_MAX * 8 + 1]; /* of arrival since 1970, whose parts are out of date */
    /* Triples, as in the statement `stale slices`. The rest of their hours is up to date. */
    char slices[STALE_SLICES_MAX * 3 * 8 + 1];
    bool lacks_condition_cache;
    bool intact, needs_repair, incomplete; /* the last: some events of the period have no parts */
    uint64_t events, parts, threads;       /* the events are those of the period */
    uint64_t numbering;                    /* of the state's block, as in struct signs */
    int64_t first_arrival;                 /* as in the statement `plan` */
};

/* A NULL `period` is all time. Parts that meet `unwanted`, unless it is NULL, count as out of
 * date. */
void session_plan_read(struct script *s, struct session_plan *plan, const char *project,
                       const struct session_period *period, const struct buf *unwanted);
/* Appends ",START" for each stale slice, in milliseconds since 1970. */
void session_plan_put_starts(struct buf *out, const struct session_plan *plan);
atomic_uint *session_repairs(struct query_table *t, const char *project);
/* Expands `sql` with the plan's values and `more`, which may be NULL. */
void session_plan_put(struct buf *out, const struct session_plan *plan, const char *sql,
                      const struct sql_value *more);
/* The same with another file and its values, which come before those of session_table.sql. */
void session_plan_put_in(struct buf *out, const struct session_plan *plan, const char *sql,
                         const struct sql_value *more, struct sql_scope inner);

#endif
