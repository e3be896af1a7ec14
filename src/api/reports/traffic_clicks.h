/* traffic_clicks: the traffic report's outbound links and downloads. Their addresses are only in
 * the events, so they are read only for a request that lists them or filters by them. */
#ifndef API_REPORTS_TRAFFIC_CLICKS_H
#define API_REPORTS_TRAFFIC_CLICKS_H

#include "api/reports/traffic.h"

/* Adds what the request needs of them to *more, which already has the rows of the other lists. */
int traffic_clicks_write(struct call *call, const struct conditions *c, struct additions *more,
                         struct err *e) MUST_CHECK;

#endif
