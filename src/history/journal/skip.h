/* skip: which parts of a generation a filtered read must look at. Any thread; blocks. */
#ifndef JOURNAL_SKIP_H
#define JOURNAL_SKIP_H

#include <pthread.h>

#include "history/journal/filter.h"
#include "history/journal/index/index_postings.h"

struct journal;

/* The postings of the newest generation that a filtered read has met as the tail. */
struct skip_tail {
    pthread_mutex_t lock; /* taken before the journal's, and never by the event loop */
    uint32_t generation;
    struct postings postings;
};

/* A zeroed plan skips nothing. */
struct skip_plan {
    struct postings_starts starts;
    uint64_t covered; /* nothing is known of the lines from this offset on */
};

/* Plans a read of generation n between two line boundaries. It cannot fail: without postings or
 * memory, the plan skips nothing. */
struct skip_plan skip_plan_make(struct journal *j, uint32_t n, const struct journal_filter *f,
                                uint64_t from, uint64_t limit);
void skip_plan_free(struct skip_plan *plan);
/* Given the start of a line, returns that of the first line from there on that may match. */
uint64_t skip_plan_next(const struct skip_plan *plan, uint64_t offset);

#endif
