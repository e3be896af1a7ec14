/* One pass of the reconciliation, as its files share it. */
#ifndef RECONCILE_PASS_H
#define RECONCILE_PASS_H

#include "events/clickhouse/reconcile_request.h"
#include "events/query_table/query_table_internal.h"
#include "store/queue/delivered.h"
#include "store/sql.h"

/* The operator's mutations that delete events. */
struct direct_deletions {
    int64_t latest; /* a later one has a higher number */
    bool running;
};

struct pass {
    struct job *job;
    struct script *s;
    bool restarted;    /* since the last complete pass */
    bool is_first;     /* since the server started, so it searches all days for deleted projects */
    bool is_drill;     /* restored and not resumed, so this may be a copy of ClickHouse */
    bool went_back;    /* this pass has found something missing */
    bool resent;       /* this pass has queued deletions */
    int64_t started_s; /* of ClickHouse */
    int64_t seen_deletion; /* the latest direct deletion that the last complete pass covered */
    bool partitioned[SHARDS_MAX]; /* by the day or month of receipt */
    struct {
        int64_t parts; /* a checksum of their names */
        bool due;
    } * days; /* DELIVERED_DAYS of them */
};

/* ---- reconcile.c: these expand `sql` with the fragments of reconcile.sql ---- */

int pass_send(struct pass *p, const char *sql, const struct sql_value *values,
              struct err *e) MUST_CHECK;
/* Runs a statement on SQLite. fn may be NULL. */
int pass_each(struct sqlite3 *db, const char *sql, const struct sql_arg *args, sql_row_fn *fn,
              void *ctx, struct err *e) MUST_CHECK;
/* Commits a statement that returns no rows. */
int pass_commit(struct pass *p, const char *sql, const struct sql_arg *args,
                struct err *e) MUST_CHECK;

/* Rows of SQLite for a statement of ClickHouse. Free `text`. */
struct sql_list {
    struct buf text; /* the second columns, separated by commas */
    size_t count;
    int64_t last; /* the first column of the last row */
};
/* Replaces the list's rows. */
int pass_list(struct pass *p, const char *sql, const struct sql_arg *args, struct sql_list *list,
              struct err *e) MUST_CHECK;

/* ---- counts.c ---- */

/* Compares the days that are due, and commits the differences. */
int counts_compare(struct pass *p, struct err *e) MUST_CHECK;

/* ---- causes.c ---- */

/* What the operator has done that removes events. Free `parts`. */
struct causes {
    bool mutation;
    int64_t received_before, happened_before; /* the days that a TTL covers */
    struct buf parts;                         /* of the embedded engine */
};
int causes_read_deletions(struct pass *p, struct direct_deletions *out, struct err *e) MUST_CHECK;
int causes_read(struct pass *p, struct causes *out, struct err *e) MUST_CHECK;
bool causes_explain(const struct pass *p, const struct causes *causes, int64_t day,
                    int64_t oldest_day, bool lacks_first_event);

/* ---- repairs.c ---- */

/* Marks the deleted projects that have rows from this day on. */
int repairs_find_projects(struct pass *p, int64_t first_day, struct err *e) MUST_CHECK;
/* Repeats the deletions and erasures of the days that are marked as suspect. */
int repairs_repeat_deletions(struct pass *p, struct err *e) MUST_CHECK;
/* Deletes the rows of one marked project. Returns as deleter_run does. */
int repairs_purge_project(struct pass *p, struct err *e) MUST_CHECK;
/* Deletes the day's events that came back after they had been accepted again. Returns 1 if there
 * were any, 0, or an error. */
int repairs_remove_replaced(struct pass *p, int64_t project, int64_t day, struct err *e) MUST_CHECK;

#endif
