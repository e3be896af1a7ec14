/* One pass of the reconciliation, as its files share it. */
#ifndef RECONCILE_PASS_H
#define RECONCILE_PASS_H

#include "base/problem.h"
#include "events/clickhouse/reconcile_request.h"
#include "events/table/query_table_internal.h"
#include "store/queue/delivered.h"
#include "store/sql.h"

#define REVIEW_KIND(remedy) \
    {"deletion_needs_review", "The deletion of events is waiting for review", remedy, false}

/* ClickHouse's own mutations (ALTER TABLE) that delete events. */
struct direct_deletions {
    int64_t latest;   /* of the operator's; a later one has a higher number */
    bool running;     /* one of the operator's */
    bool any_running; /* or one of the server's */
    bool replicated;
};

struct compared_table {
    int64_t location; /* clickhouse_location_hash, or 0 if no pass has recorded one */
    bool adopted;
};

/* What SQLite has recorded of the last pass that finished counting. */
struct position {
    int64_t started_s; /* of ClickHouse */
    int64_t deletion;  /* the latest direct deletion that it covered */
    struct compared_table table;
    /* These two describe the present. */
    bool is_resending; /* the outbox has deletions that were already applied once */
    bool has_reviews;  /* a day needs review */
};

struct pass {
    struct job *job;
    struct script *s;
    struct position before;
    enum review_decision decision;
    bool adopted;      /* the table is; otherwise the pass repairs nothing */
    bool moved;        /* `before` has another table, or another state of adoption */
    bool recheck_all;  /* each compared day with events becomes suspect, even if it agrees */
    bool is_drill;     /* restored and not resumed, so this may be a copy of ClickHouse */
    int64_t started_s; /* of ClickHouse */
    struct direct_deletions deletions; /* when the pass began */
    unsigned copy_deletions;           /* duplicates_deletions at that time */

    /* What this pass has found or done. */
    bool went_back;        /* something is missing */
    bool expired_returned; /* a day that a retention covers has gained events */
    bool resent;           /* it has queued deletions */
    bool awaits_adoption;  /* requests cover rows of a table that is not adopted */
    bool keeps_projects;   /* rows of deleted projects wait for the operator */
    struct {
        bool known;
        int64_t first_day;
        int64_t surviving_id; /* that an earlier pass saw too; 0 if a shard has none */
    } left;
    bool partitioned[SHARDS_MAX]; /* by the day or month of receipt */
    struct {
        int64_t parts; /* a checksum of their names */
        bool due;
    } *days; /* DELIVERED_DAYS of them */
};

/* ---- pass_clickhouse.c and pass_sqlite.c: these expand `sql` with their own .sql file ---- */

void pass_put(struct pass *p, const char *sql, const struct sql_value *values);
int pass_send(struct pass *p, const char *sql, const struct sql_value *values,
              struct err *e) MUST_CHECK;
/* Runs a statement on SQLite. fn may be NULL. */
int pass_each(struct sqlite3 *db, const char *sql, const struct sql_arg *args, sql_row_fn *fn,
              void *ctx, struct err *e) MUST_CHECK;
/* Stores the first row in an array of int64_t. */
sql_row_fn pass_copy_numbers;
/* Commits a statement that returns no rows. */
int pass_commit(struct pass *p, const char *sql, const struct sql_arg *args,
                struct err *e) MUST_CHECK;

/* Rows of SQLite for a statement of ClickHouse. Free `text`. */
struct sql_list {
    struct buf text; /* an array of tuples, whose fields are named after the columns */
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
/* Returns 1 if the table lacks this day and all before it, but has later events; else 0 or an
 * error. That is how operators free space. */
int causes_is_trimmed(struct pass *p, int64_t day, int64_t first_id, struct err *e) MUST_CHECK;

/* ---- repairs.c ---- */

/* Ends a pass: repeats the deletions and erasures of suspect days, or reports those that wait. */
int repairs_search(struct pass *p, struct err *e) MUST_CHECK;
/* Between passes: goes on with the days that had to wait for other jobs. */
int repairs_continue(struct pass *p, struct err *e) MUST_CHECK;

/* ---- undone_imports.c ---- */

/* Has the rows deleted again that an undone import has on a day that is due. */
int undone_imports_find(struct pass *p, struct err *e) MUST_CHECK;
/* Adds the number of rows of the project's undone imports to *rows. */
int undone_imports_count(struct pass *p, int64_t project, int64_t *rows, struct err *e) MUST_CHECK;

/* ---- deleted_projects.c ---- */

/* Marks or reports the deleted projects that have rows from this day on. */
int deleted_projects_find(struct pass *p, int64_t first_day, struct err *e) MUST_CHECK;
/* Deletes the rows of one marked project. Returns as deleter_run does. */
int deleted_projects_purge(struct pass *p, struct err *e) MUST_CHECK;

#endif
