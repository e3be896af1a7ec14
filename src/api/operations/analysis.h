/* analysis: builds the one SQL statement of a traffic report, trend, funnel or retention table.
 *
 * A request's values enter the statement only as escaped string literals or checked numbers, so the
 * statement can be run again as it is. To keep using the property columns (property_sql.h), it must
 * have no `SELECT *` and no alias named `persons` or `events`. */
#ifndef API_OPERATIONS_ANALYSIS_H
#define API_OPERATIONS_ANALYSIS_H

#include "api/api.h"

#define ANALYSIS_DAYS_MAX   3660
#define ANALYSIS_TEXT_BYTES 2048

enum analysis_interval { INTERVAL_HOUR, INTERVAL_DAY, INTERVAL_WEEK, INTERVAL_MONTH };
extern const char *const analysis_intervals[];

// clang-format off
#define PERIOD_FIELDS                                                                              \
    FIELD(TEXT, "from", "The first day, as YYYY-MM-DD", .optional = true),                         \
    FIELD(TEXT, "to", "The last day, as YYYY-MM-DD; the default is today", .optional = true),      \
    FIELD(INT, "days", "The number of days, instead of from", .min = 1, .max = ANALYSIS_DAYS_MAX,  \
          .fallback = "30"),                                                                       \
    FIELD(TEXT, "timezone", "The time zone of the days, such as Europe/Berlin", .max = 64,         \
          .fallback = "UTC")
#define INTERVAL_FIELD                                                                             \
    FIELD(TEXT, "interval", "The unit of time; weeks start on Monday",                             \
          .choices = analysis_intervals, .fallback = "day")
#define TOP_FIELD(help) FIELD(INT, "limit", help, .min = 1, .max = 100, .fallback = "10")
#define STATEMENT_FIELDS FIELD(TEXT, "sql", "The statement that was run"), DELIVERY_FIELD
// clang-format on

/* The operation's state. */
struct analysis {
    struct slice sql;       /* in the call's arena */
    int64_t last_day, days; /* of the period, with today's date in UTC */
};

/* These append to call->scratch, which holds the statement until analysis_run. */

/* Starts a WITH clause that defines zone, first_day, last_day, the times since and until, and
 * wanted (the limit). */
int analysis_put_period(struct call *call, int64_t *days, struct err *e) MUST_CHECK;
/* The same, and the functions interval_of(time, first_day), start_of(interval, first_day),
 * tally(array) and filled(map, length). Intervals count from 0. */
int analysis_put_intervals(struct call *call, int64_t intervals_max, struct err *e) MUST_CHECK;
/* A property as text. For a Segment event, some fall back to the context. */
void analysis_put_property(struct call *call, struct slice key);
/* Reads one member of a filter object, whose name is still escaped. */
int analysis_read_filter(struct call *call, struct slice *name, struct slice *value,
                         struct err *e) MUST_CHECK;

/* Return this from prepare. */
int analysis_run(struct call *call, struct err *e) MUST_CHECK;
/* The same for a statement that reads ACTIVITY_SQL of the period and the one before. */
int analysis_run_on_summaries(struct call *call, struct err *e) MUST_CHECK;
/* In reply. */
struct json_iter analysis_rows(const struct call *call);
void analysis_put_delivery(struct call *call);
/* Appends STATEMENT_FIELDS. */
void analysis_put_statement(struct call *call);

#endif
