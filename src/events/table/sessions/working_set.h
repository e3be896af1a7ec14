/* working_set: a small project's parts of one period, with their persons and sessions, in the
 * embedded engine's memory. docs/internals/working-sets.md explains the design. These calls are
 * for any thread but the event loop's, and block. */
#ifndef QUERY_TABLE_WORKING_SET_H
#define QUERY_TABLE_WORKING_SET_H

#include "events/table/sessions/session_table.h"

struct working_request {
    struct session_period period;
    struct slice columns; /* a text that names the part columns that the report reads */
    bool may_build;       /* otherwise only a set that is up to date can serve */
    bool has_dated_links; /* a statement may leave out those that have expired */
};

struct working_source {
    uint64_t number;      /* for ENGINE_SET_HEADER; 0: there is no set */
    uint64_t rows;        /* of the whole set, whose period can be longer */
    int64_t earliest_day; /* as in struct session_source */
};

/* Finds or builds a set that has everything that the engine had stored when the call began. `t`
 * may be nullptr. */
struct working_source working_set_read(struct query_table *t, const struct working_request *request,
                                       const atomic_bool *cancel);

/* The project's sets, or all if it is nullptr, are no longer used, and the job will drop them. */
void working_set_forget(const char *project);
/* Returns 0 once the engine holds no set of the project that was begun before the call. */
int working_set_drop(const struct script *job_script, const char *project,
                     struct err *e) MUST_CHECK;
/* For a job: drops the sets that are forgotten or unused. It sends nothing if there are none. */
void working_set_tend(const struct script *job_script);

#endif
