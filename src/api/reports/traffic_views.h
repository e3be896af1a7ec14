/* traffic_views: the traffic report's lists that follow each session's views in order. They are
 * computed only for a request that names them. */
#ifndef API_REPORTS_TRAFFIC_VIEWS_H
#define API_REPORTS_TRAFFIC_VIEWS_H

#include "api/reports/traffic.h"

/* Whether the request names one of them. */
bool traffic_views_wanted(const struct call *call);
/* Fills *out for that variant of the statement. The caller frees its buffers in any case. */
int traffic_views_write(struct call *call, const struct conditions *c, unsigned variant,
                        struct additions *out, struct err *e) MUST_CHECK;

#endif
