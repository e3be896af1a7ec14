/* erasure_search: how an erasure finds a user's delivered events. */
#ifndef CLEANUP_ERASURE_SEARCH_H
#define CLEANUP_ERASURE_SEARCH_H

#include "events/clickhouse/script.h"
#include "store/mutations/erase.h"

/* Sets the id, and the shorter form that the PostHog API stores for a long one. */
void erasure_set_id(struct erase_ids *ids, struct slice text);
/* ERR_CONFLICT while delivered events are lost, because a recovery would bring them back. */
int erasure_check_possible(struct err *e) MUST_CHECK;
/* These two block. The text of ERR_ENGINE_UNAVAILABLE can name paths and URLs.
 * A search keeps the order in which it began. In time order, page->after and a match's id are the
 * receipt time in milliseconds plus 1. In UUID order they are 0. */
int erasure_find_delivered(struct script *s, struct slice project, const struct uuid *after,
                           struct erase_page *page, struct err *e) MUST_CHECK;
/* Adds the events that were the user's until a correction gave them to someone else. */
int erasure_count_reassigned(struct script *s, struct slice project, const struct erase_ids *ids,
                             int64_t *count, struct err *e) MUST_CHECK;

/* Both searches for several erasures at once, up to the first page of each. Start with zeros, and
 * free `output`. */
struct shared_search {
    size_t members, bytes;
    struct erase_ids ids;        /* of all members, and not sorted */
    size_t owner[ERASE_IDS_MAX]; /* the member that each ID belongs to */
    bool sorted;                 /* in time order */
    struct buf output;
    struct slice rows[ERASE_IDS_MAX]; /* each member's part of it */
    int64_t reassigned[ERASE_IDS_MAX];
};
/* Borrows the IDs. False if there is no room, or another member has one of them. */
bool shared_search_add(struct shared_search *search, const struct erase_ids *ids);
bool shared_search_is_full(const struct shared_search *search);
/* Blocks. If the result is too large, it drops the last members, but never the first. */
int shared_search_run(struct script *s, struct slice project, struct shared_search *search,
                      struct err *e) MUST_CHECK;
int shared_search_page(const struct shared_search *search, size_t member, struct erase_page *page,
                       struct err *e) MUST_CHECK;

#endif
