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

#endif
