/* analyses: writes and runs the statements of a trend, a funnel or a retention table. */
#ifndef API_REPORTS_ANALYSES_H
#define API_REPORTS_ANALYSES_H

#include "api/reports/analysis.h"

#define STEPS_MAX               10
#define EVENTS_MAX              20
#define TREND_INTERVALS_MAX     1000
#define RETENTION_INTERVALS_MAX 100

/* The choices of the inputs `cohort` and `rank_by`. */
enum cohort { COHORT_FIRST_IN_PERIOD, COHORT_FIRST_EVER };
enum measure {
    MEASURE_PERSONS,
    MEASURE_EVENTS,
    MEASURE_SUM,
    MEASURE_MEAN,
    MEASURE_MEDIAN,
    MEASURE_P75
};

/* Appends the text of an event's property, from its JSON. This includes $error and $download. */
void analyses_put_property(struct buf *sql, struct slice key);

/* Return one of these from prepare. analyses_api.c defines and checks their inputs. */
int analyses_run_trend(struct call *call, struct err *e) MUST_CHECK;
int analyses_run_funnel(struct call *call, struct err *e) MUST_CHECK;
int analyses_run_retention(struct call *call, struct err *e) MUST_CHECK;

#endif
