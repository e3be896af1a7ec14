/* traffic: what the statements of the traffic report share. */
#ifndef API_REPORTS_TRAFFIC_H
#define API_REPORTS_TRAFFIC_H

#include "api/reports/analysis.h"

/* Those from FIRST_GOAL on are goals: a visit meets one if any of its events does. */
enum condition {
    ON_ORIGIN,
    ON_PAGE,
    ON_HOST,
    ON_ENDS,
    ON_EVENT,
    ON_GOAL_PAGE,
    ON_OUTBOUND,
    ON_DOWNLOAD,
    CONDITION_COUNT,
    FIRST_GOAL = ON_EVENT
};

struct conditions {
    const struct sql_scope *scope; /* expands what the filters test */
    struct buf on[CONDITION_COUNT];
    bool negated[CONDITION_COUNT]; /* of a goal: the filter keeps the visits that miss it */
};

/* What the lists that are included only on request add to the statement of traffic.sql. */
struct additions {
    struct buf steps; /* more of the WITH clause */
    struct buf rows;  /* `listed`, and their rows after it */
};

/* Adds the request's filters to *c, which the caller frees in any case. */
int traffic_read_filters(struct call *call, struct conditions *c, struct err *e) MUST_CHECK;
void traffic_free_conditions(struct conditions *c);
/* Whether the request has a condition from `first` up to, but without, `end`. */
bool traffic_has_any(const struct conditions *c, enum condition first, enum condition end);
/* Like analysis_write, but appends to *out. */
int traffic_append(struct call *call, struct buf *out, const char *file, const char *sql,
                   const struct sql_value *values, struct err *e) MUST_CHECK;
/* Whether the response has this list. */
bool traffic_wants(const struct call *call, const char *list);
/* Whether it has the periods with their totals and series. */
bool traffic_wants_totals(const struct call *call);
/* Writes and starts the request's statement. */
operation_fn traffic_prepare;
/* Sets *out to the part of a WITH clause that defines the earlier period. */
int traffic_write_periods(struct call *call, struct slice *out, struct err *e) MUST_CHECK;

#endif
