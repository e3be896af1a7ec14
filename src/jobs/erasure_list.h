/* erasure_list: has the erasures of a list of users share their first search of ClickHouse.
 *
 * One struct serves one round of jobs/user_erasures.c, so a result is used at once or not at all.
 * An erasure that finds more than a page searches for the rest by itself. */
#ifndef JOBS_ERASURE_LIST_H
#define JOBS_ERASURE_LIST_H

#include "events/cleanup/erasure_search.h"
#include "store/mutations/user_erasure.h"
#include "worker/job.h"

struct erasure_list {
    struct shared_search search;
    struct {
        int64_t id, version;
    } members[ERASE_IDS_MAX];
    struct arena arena;
};

/* For an erasure at ERASURE_DELIVERED whose deletions ClickHouse has, with its IDs in *page.
 * Fills the page and sets *found, unless it must search by itself. Returns JOB_AGAIN while more
 * erasures may be about to join. */
int erasure_list_find(struct erasure_list *list, struct job *job, const struct user_erasure *x,
                      struct erase_page *page, bool *found, struct err *e) MUST_CHECK;
void erasure_list_clear(struct erasure_list *list);

#endif
