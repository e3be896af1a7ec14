/* analysis: builds the SQL of a traffic report, trend, funnel or retention table.
 *
 * A request's values enter a statement only as escaped string literals or checked numbers, so the
 * statement can be run again as it is. To keep using the property columns (property_sql.h), one
 * that reads `events` must have no `SELECT *` and no alias named `persons` or `events`. */
#ifndef API_OPERATIONS_ANALYSIS_H
#define API_OPERATIONS_ANALYSIS_H

#include "api/query/api_query.h"
#include "api/reports/filter.h"
#include "base/sql_file.h"

#define ANALYSIS_DAYS_MAX   3660
#define ANALYSIS_TEXT_BYTES 2048
#define ANALYSIS_DAILY_HINT "visitors without a stored ID count once a day"

enum analysis_interval { INTERVAL_HOUR, INTERVAL_DAY, INTERVAL_WEEK, INTERVAL_MONTH };
enum analysis_range { RANGE_YESTERDAY, RANGE_LAST_WEEK, RANGE_THIS_MONTH, RANGE_LAST_MONTH };
extern const char *const analysis_intervals[], *const analysis_ranges[];

// clang-format off
#define PERIOD_FIELDS                                                                              \
    FIELD(TEXT, "from", "The first day, as YYYY-MM-DD", .optional = true),                         \
    FIELD(TEXT, "to", "The last day, as YYYY-MM-DD; the default is today", .optional = true),      \
    FIELD(INT, "days", "The number of days, instead of from", .min = 1, .max = ANALYSIS_DAYS_MAX,  \
          .fallback = "30"),                                                                       \
    FIELD(TEXT, "range", "A relative period, instead of from, to and days",                        \
          .choices = analysis_ranges, .optional = true),                                           \
    FIELD(TEXT, "timezone", "The time zone of the days, such as Europe/Berlin; a project's own "   \
          "zone replaces the default", .max = PROJECT_ZONE_MAX, .fallback = "UTC")
#define INTERVAL_FIELD                                                                             \
    FIELD(TEXT, "interval", "The unit of time; weeks start on Monday",                             \
          .choices = analysis_intervals, .fallback = "day")
#define PARTIAL_DAYS_FIELD                                                                         \
    FIELD(INT, "partial_days", "Only if the period cuts this week or month: the days that it "     \
          "covers", .optional = true)
#define TOP_FIELD(help) FIELD(INT, "limit", help, .min = 1, .max = 100, .fallback = "10")
#define EXACT_FIELD                                                                                \
    FIELD(BOOL, "exact", "Never estimate from a sample; a large report may then time out",         \
          .optional = true)
#define PERSON_FILTERS_FIELD                                                                       \
    FIELD(OBJECT, "person_filters", "Like filters, for values of the person's current profile",    \
          .optional = true)
#define MAX_AGE_FIELD                                                                              \
    FIELD(INT, "max_age_seconds", "For a viewer's key: share an identical report that is in "      \
          "progress, or finished at most this long ago", .max = SHARED_SECONDS_MAX,                \
          .optional = true)
#define STATEMENT_FIELDS                                                                           \
    FIELD(TEXT, "sql", "A statement that gives this result from the events"), DELIVERY_FIELD,      \
    FIELD(NUMBER, "sample_share", "The share of persons that was read. Below 1, the counts are "   \
          "estimates, already scaled up; exact turns that off"),                                   \
    FIELD(TEXTS, "exclusions", "Which of hosts, paths, persons and countries are left out"),       \
    FIELD(TIME, "made_at", "When the report was finished")
// clang-format on

/* The operation's state. */
struct analysis {
    struct query_report report;
    struct report_plan plan;
    bool excludes[EXCLUSION_COUNT];
    bool tests_profiles;
    bool reads_country, reads_system; /* of the events, where they need more properties */
    struct operation listing;         /* with list_persons, this replaces the call's operation */
};

int analysis_check_zone(struct slice name, struct err *e) MUST_CHECK; /* only its syntax */
/* Checks the period, and the number of its intervals unless intervals_max is 0. The report reads
 * `periods` times as many days. Also reads person_filters and the project's exclusions. */
int analysis_begin(struct call *call, int64_t intervals_max, int64_t periods,
                   struct err *e) MUST_CHECK;
/* That last step alone, for a call without a request. `period` then has only what the exclusions
 * and page groups define. */
int analysis_read_exclusions(struct call *call, struct err *e) MUST_CHECK;
/* Sets *out to `sql`, expanded from `file`, analysis.sql and derived.sql. */
int analysis_write(struct call *call, const char *file, const char *sql,
                   const struct sql_value *values, struct slice *out, struct err *e) MUST_CHECK;
/* analysis_pages.c: appends the definition of page_group(text) to a WITH clause. */
int analysis_put_page_groups(struct call *call, struct buf *sql, struct err *e) MUST_CHECK;
/* Whether a filter on a page must also test the path that a group has renamed. */
bool analysis_matches_original_paths(const struct call *call);
/* The SQL function that gives a campaign tag or an event's name as the caller may see it, or "" if
 * nothing is hidden. Statements name it {{masked}}. */
const char *analysis_mask_function(const struct call *call);
/* Returns ERR_FORBIDDEN, and names `what`, if the caller may only view reports. */
int analysis_refuse_viewer(const struct call *call, const char *what, struct err *e) MUST_CHECK;

/* Return this from prepare, once the report's statements are written. */
int analysis_run(struct call *call, struct err *e) MUST_CHECK;
/* In reply. */
struct json_iter analysis_rows(const struct call *call);
void analysis_put_delivery(struct call *call);
#define COLUMNS(...) ((const char *const[]){__VA_ARGS__, NULL})
/* Writes a row's columns under the names of the first members, and returns the next member. An
 * optional member is left out if it is null. */
const struct field *analysis_put_columns(struct buf *out, const struct field *member,
                                         struct slice row, const char *const *columns);
/* Appends STATEMENT_FIELDS. */
void analysis_put_statement(struct call *call);
/* Does nothing unless the report is a funnel. */
void analysis_put_window(struct call *call);
/* analysis_rows.c: the reply of a trend, a funnel or a retention table. */
operation_fn analysis_send_rows;
/* analysis_persons.c: with list_persons, appends {{is chosen}} of analyses.sql, and makes the call
 * respond with those persons. Otherwise it only refuses the inputs that need list_persons. */
int analysis_choose_persons(struct call *call, struct buf *condition, struct err *e) MUST_CHECK;
/* The request's breakdown, person_breakdown or event_breakdown, or NULL. */
const struct input *analysis_breakdown(const struct call *call);
bool analysis_has_event_breakdown(const struct call *call);
/* The interval that the breakdown $week or $month stands for, and INTERVAL_DAY for any other. */
enum analysis_interval analysis_unit_of(struct slice breakdown);
bool analysis_is_over_time(const struct call *call);       /* a funnel by one of those two */
bool analysis_credits_first_view(const struct call *call); /* by $first_channel or the like */

#endif
