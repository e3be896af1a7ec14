/* session_table: sessions_v1, which holds the events grouped into parts of
 * sessions. docs/internals/session-table.md explains the design. These calls block. */
#ifndef QUERY_TABLE_SESSION_TABLE_H
#define QUERY_TABLE_SESSION_TABLE_H

#include "events/table/query_table.h"

#define SESSION_TIME_MIN INT64_C(-2208988800) /* the range of ClickHouse's times */
#define SESSION_TIME_MAX INT64_C(10413791999)

/* What a reader asks for. The times are Unix seconds. */
struct session_period {
    const char *project;
    int64_t since_s, until_s;
    /* How many events of a part count, from type, names and part_size. NULL: no estimate. */
    const struct buf *matches;
    uint64_t events_max; /* for each thread of a query; a smaller period needs no estimate */
    bool checks_views;   /* for views_have_ids */
};

struct session_source {
    /* A SELECT that a project may run, with {{part columns}}, {{event parts}} and {{and is wanted}}
     * still to expand. It ends in a NUL, and the caller frees it. */
    struct buf sql;
    bool reads_table; /* only then does it have {{and is wanted}}, and in every branch */
    uint64_t events, matching, threads; /* the first two are estimates, or 0 */
    uint64_t stored;                    /* events of the period in the table */
    int64_t
        earliest_day; /* since 1970; the period's events neither arrived nor happened before it */
    bool views_have_ids; /* of their sessions, so that no pause ends a visit */
    struct session_period period;
    const atomic_bool *cancel;
    unsigned deletions, readings;
};

/* out->sql stays empty if the property columns are not in use. `t` may be NULL. */
void session_table_read(struct query_table *t, const struct session_period *period,
                        const atomic_bool *cancel, struct session_source *out);
/* After the statement has run: false if rows that it needed may have been replaced meanwhile. */
bool session_table_held(struct query_table *t, const struct session_source *source);
/* If the source has not held, replaces it, a few times at most. True if the statement should be
 * made from it again. What its period points to must still exist. */
bool session_table_read_again(struct query_table *t, struct session_source *source);
/* Has the table rebuilt. The second empties it now, if it exists. */
void session_table_suspect(struct query_table *t);
void session_table_clear(struct script *s);
/* Removes the projects that `scope` selects. Needs the lock `copying`. */
void session_table_drop_projects(struct script *s, const struct buf *scope);

/* For a job that has deleted events. In each project that has a part in `scope`, it replaces the
 * parts that are out of date, and with `expired` also those in `scope`. Without `expired`, every
 * replica must confirm that. Returns as deleter_run does. */
int session_table_repair(struct job *job, const struct buf *scope, bool expired,
                         struct err *e) MUST_CHECK;

#endif
