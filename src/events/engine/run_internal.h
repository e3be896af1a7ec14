/* What run.c and run_owner.c share. A function that fails sets *e. */
#ifndef ENGINE_RUN_INTERNAL_H
#define ENGINE_RUN_INTERNAL_H

#include "base/buf.h"
#include "events/engine/run.h"

#define NO_COMPILING                                               \
    "compile_expressions = 0, compile_aggregate_expressions = 0, " \
    "compile_sort_description = 0"
/* These rewrites hash the whole subquery below each expression that they consider. */
#define QUICK_PLANNING "optimize_and_compare_chain = 0, optimize_syntax_fuse_functions = 0"

bool run_open(struct library_conn *c, struct query_error *e);
/* True if the answer is an error. */
bool run_failed(const struct library_answer *a, struct query_error *e);
/* These run a statement and ignore its result. */
bool run_command(struct library_conn *c, const struct buf *sql, struct query_error *e);
bool run_command_text(struct library_conn *c, const char *sql, struct query_error *e);
/* Appends a request's statement: what is in the URL, then what is in the body. */
bool run_join(const struct query *q, struct buf *sql, struct query_error *e);

void run_owner(struct query *q, struct run_result *out);

#endif
