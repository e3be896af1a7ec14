/* budget: how the engine divides its memory and threads.
 *
 * Projects' queries together never get more than their share of the memory, so the rest is always
 * there for inserts, merges and caches. */
#ifndef ENGINE_BUDGET_H
#define ENGINE_BUDGET_H

#include <stdint.h>

#include "base/err.h"
#include "os/machine.h"

#define BUDGET_THREADS_MAX 256u
#define BUDGET_QUERIES_MAX 4u

struct budget {
    /* Settings. budget_fit replaces each 0. */
    uint64_t memory_bytes; /* of the whole engine */
    uint64_t query_bytes;  /* of one project query */
    uint64_t threads;      /* of one query */

    uint64_t kept_bytes; /* what project queries leave */
    unsigned queries;    /* how many project queries run at once */
    unsigned project_queries;
    unsigned merge_threads;
};

/* Completes the budget. ERR_USAGE if query_bytes does not fit. */
int budget_fit(struct budget *b, struct machine machine, struct err *e) MUST_CHECK;

#endif
