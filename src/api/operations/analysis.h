/* analysis: builds the SQL of a traffic report, trend, funnel or retention table.
 *
 * A request's values enter a statement only as escaped string literals or checked numbers, so the
 * statement can be run again as it is. To keep using the property columns (property_sql.h), one
 * that reads `events` must have no `SELECT *` and no alias named `persons` or `events`. */
#ifndef API_OPERATIONS_ANALYSIS_H
#define API_OPERATIONS_ANALYSIS_H

#include "api/api_query.h"
#include "events/schema/sql_file.h"

#define ANALYSIS_DAYS_MAX   3660
#define ANALYSIS_TEXT_BYTES 2048

enum analysis_interval { INTERVAL_HOUR, INTERVAL_DAY, INTERVAL_WEEK, INTERVAL_MONTH };
extern const char *const analysis_intervals[];
extern const struct sql_scope analysis_scope; /* the parts of analysis.sql and derived.sql */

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
#define EXACT_FIELD                                                                                \
    FIELD(BOOL, "exact", "Never estimate from a sample; a large report may then time out",         \
          .optional = true)
#define STATEMENT_FIELDS                                                                           \
    FIELD(TEXT, "sql", "A statement that gives this result from the events"), DELIVERY_FIELD,      \
    FIELD(NUMBER, "sample_share", "The share of persons that was read. Below 1, the counts are "   \
          "estimates, already scaled up; exact turns that off")
// clang-format on

/* The operation's state. */
struct analysis {
    struct query_report report;
    struct slice period; /* its part of the WITH clause, in the call's arena */
};

/* Checks the period, and the number of its intervals unless intervals_max is 0. The report reads
 * `periods` times as many days. */
int analysis_begin(struct call *call, int64_t intervals_max, int64_t periods,
                   struct err *e) MUST_CHECK;
/* Sets *out to the period and `sql`, expanded from `file` and analysis_scope. */
int analysis_write(struct call *call, const char *file, const char *sql,
                   const struct sql_value *values, struct slice *out, struct err *e) MUST_CHECK;
/* Appends a condition that `subject` is `value`, or has it as its shortened label. */
void analysis_put_equals(struct buf *sql, struct slice subject, struct slice value);
/* Reads one member of a filter object, whose name is still escaped. */
int analysis_read_filter(struct call *call, struct slice *name, struct slice *value,
                         struct err *e) MUST_CHECK;

/* Return this from prepare, once the report's statements are written. */
int analysis_run(struct call *call, struct err *e) MUST_CHECK;
/* In reply. */
struct json_iter analysis_rows(const struct call *call);
void analysis_put_delivery(struct call *call);
/* Appends STATEMENT_FIELDS. */
void analysis_put_statement(struct call *call);

#endif
