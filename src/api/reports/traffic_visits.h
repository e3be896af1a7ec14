/* traffic_visits: the approximate traffic report, on the table of visits (visit_table.h). */
#ifndef API_REPORTS_TRAFFIC_VISITS_H
#define API_REPORTS_TRAFFIC_VISITS_H

#include "api/call.h"
#include "events/table/visits/visit_table.h"

/* After analysis_begin: adds the statement to the report, if the request allows it and the table
 * has what the request needs. */
int traffic_visits_write(struct call *call, struct err *e) MUST_CHECK;
visit_rules_fn traffic_visits_rules;

#endif
