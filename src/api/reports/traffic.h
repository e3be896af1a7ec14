/* traffic: what the statements of the traffic report share. */
#ifndef API_REPORTS_TRAFFIC_H
#define API_REPORTS_TRAFFIC_H

#include "api/reports/analysis.h"

enum condition { ON_ORIGIN, ON_PAGE, ON_HOST, ON_EVENT, ON_ENDS, CONDITION_COUNT };

struct conditions {
    const struct sql_scope *scope; /* expands what the filters test */
    struct buf on[CONDITION_COUNT];
    bool without_event;
};

/* Adds the request's filters to *c, which the caller frees in any case. */
int traffic_read_filters(struct call *call, struct conditions *c, struct err *e) MUST_CHECK;
void traffic_free_conditions(struct conditions *c);
/* Whether the response has this list. */
bool traffic_wants(const struct call *call, const char *list);
/* Sets *out to the part of a WITH clause that defines the earlier period. */
int traffic_write_periods(struct call *call, struct slice *out, struct err *e) MUST_CHECK;

#endif
