/* person_rules: what an event does to persons. Capture and `person build` share the rules, because
 * they are defined on the columns of the events table. Both functions run inside a store job, and
 * leave the saving to person_cache_finish. */
#ifndef SINK_PERSON_RULES_H
#define SINK_PERSON_RULES_H

#include "store/persons/person_cache.h"
#include "store/queue/queue.h"

/* In SQL: a condition that all relevant events meet. */
#define PERSON_EVENT_CONDITION                                                        \
    "(type IN ('identify', 'alias') OR type = 'capture' AND (event IN ('$identify', " \
    "'$create_alias', '$merge_dangerously') OR "                                      \
    "multiSearchAny(properties, ['\"$set', '\"$unset', '\\\\u00'])))"

/* Applies a newly queued event. A historical one never recreates a deleted person or overwrites a
 * newer value. A change that is refused is counted, and is not an error. */
int person_rules_capture(struct store *s, struct person_cache *cache, const char *project,
                         const struct queue_event *ev, bool historical, struct err *e) MUST_CHECK;
/* The same with the column `properties` in place of ev->text. */
int person_rules_apply(struct store *s, struct person_cache *cache, const char *project,
                       const struct queue_event *ev, struct slice properties, bool historical,
                       struct err *e) MUST_CHECK;

#endif
