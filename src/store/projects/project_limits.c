/* The table project_limits. */
#include "store/projects/project_limits.h"

#include <stdlib.h>
#include <sys/param.h>

#include "os/os.h"
#include "store/internal.h"

#define EVENT_UNITS    INT64_C(60000) /* so each millisecond adds events_per_minute units */
#define ELAPSED_MS_MAX INT64_C(1000000000)

void project_limits_from_row(struct sqlite3_stmt *row, int column, struct project_limits *out)
{
    int64_t *const fields[] = {&out->events_per_minute, &out->stored_bytes_max,
                               &out->allowance,         &out->allowance_ms,
                               &out->stored_bytes,      &out->measure_request};

    for (size_t i = 0; i < sizeof fields / sizeof *fields; i++) {
        *fields[i] = sqlite3_column_int64(row, column + (int)i);
    }
    if (out->events_per_minute > 0) {
        int64_t now_ms = (int64_t)os_clock_real_ms();
        int64_t rate = MIN(out->events_per_minute, EVENTS_PER_MINUTE_MAX);
        /* After the clock was set back, an empty bucket must not wait for it to catch up. */
        int64_t elapsed_ms = MIN(llabs(now_ms - out->allowance_ms), ELAPSED_MS_MAX);

        out->allowance = MIN(out->allowance + elapsed_ms * rate, rate * EVENT_UNITS);
        out->allowance_ms = now_ms;
    }
}

static int read_row(void *out, struct sqlite3_stmt *row, struct err *e)
{
    (void)e;
    project_limits_from_row(row, 0, out);
    return 0;
}

int project_limits_read(struct sqlite3 *db, int64_t project, struct project_limits *out,
                        struct err *e)
{
    *out = (struct project_limits){0};
    return sql_each(db, "SELECT " PROJECT_LIMITS_COLUMNS " FROM project_limits WHERE project = ?1",
                    SQL_ARGS(SQL_INT(project)), read_row, out, e);
}

int project_limits_set(struct store *s, int64_t project, int64_t events_per_minute,
                       int64_t stored_bytes_max, struct err *e)
{
    struct project_limits l = {0};
    int r = control_check_project(s, project, e);

    r = r != 0 ? r : project_limits_read(s->db, project, &l, e);
    if (r == 0 && events_per_minute >= 0) {
        l.events_per_minute = events_per_minute;
        l.allowance = events_per_minute * EVENT_UNITS;
        l.allowance_ms = (int64_t)os_clock_real_ms();
        refusals_forget(s, REFUSAL_RATE, project);
    }
    if (r == 0 && stored_bytes_max >= 0) {
        l.stored_bytes_max = stored_bytes_max;
        l.measure_request = stored_bytes_max != 0 ? l.measure_request + 1 : 0;
        refusals_forget(s, REFUSAL_STORAGE, project);
    }
    return r != 0 ? r
                  : sql_run(s->db,
                            "REPLACE INTO project_limits(project, " PROJECT_LIMITS_COLUMNS ")"
                            " SELECT project, ?2, ?3, ?4, ?5, max(?6, pending_bytes), ?7"
                            " FROM project_counters WHERE project = ?1",
                            SQL_ARGS(SQL_INT(project), SQL_INT(l.events_per_minute),
                                     SQL_INT(l.stored_bytes_max), SQL_INT(l.allowance),
                                     SQL_INT(l.allowance_ms), SQL_INT(l.stored_bytes),
                                     SQL_INT(l.measure_request)),
                            e);
}

int project_limits_charge(struct store *s, int64_t project, struct project_limits *limits,
                          enum rate_charge rate, int64_t bytes, struct err *e)
{
    if (limits->stored_bytes_max > 0 && bytes > limits->stored_bytes_max - limits->stored_bytes) {
        err_set(e, ERR_STORAGE_LIMIT, "the project's events would exceed its limit of %lld bytes",
                (long long)limits->stored_bytes_max);
        return refusals_report(s, REFUSAL_STORAGE, project, e);
    }
    if (limits->events_per_minute > 0 && rate != RATE_EXEMPT) {
        if (rate == RATE_FIRST_EVENT && limits->allowance < EVENT_UNITS) {
            struct err limit;
            err_set(&limit, ERR_RATE_LIMITED, "%lld event%s per minute",
                    (long long)limits->events_per_minute,
                    limits->events_per_minute == 1 ? "" : "s");
            err_set(e, ERR_RATE_LIMITED, "the project is over its limit of %s", limit.text);
            return refusals_report(s, REFUSAL_RATE, project, &limit);
        }
        limits->allowance -= EVENT_UNITS;
    }
    limits->stored_bytes += limits->stored_bytes_max > 0 ? bytes : 0;
    return 0;
}

int project_limits_save(struct store *s, int64_t project, const struct project_limits *limits,
                        struct err *e)
{
    if (limits->events_per_minute == 0 && limits->stored_bytes_max == 0) {
        return 0;
    }
    return sql_each_prepared(s->st[ST_LIMITS_SAVE],
                             SQL_ARGS(SQL_INT(project), SQL_INT(limits->allowance),
                                      SQL_INT(limits->allowance_ms), SQL_INT(limits->stored_bytes)),
                             NULL, NULL, e);
}
