/* person_rules: what an event does to persons. Capture and `person build` share the rules, because
 * they are defined on the columns of the events table. The functions run inside a store job. With
 * a cache, they leave the saving to person_cache_finish. */
#ifndef SINK_PERSON_RULES_H
#define SINK_PERSON_RULES_H

#include "events/persons/exported_person.h"
#include "store/persons/person_backlog.h"
#include "store/persons/person_cache.h"

/* In SQL: a condition that all relevant events meet. */
#define PERSON_EVENT_CONDITION                                                      \
    "(" EXPORTED_PERSON_CONDITION " OR "                                            \
    "type IN ('identify', 'alias') OR type != 'native' AND anonymous_id != '' AND " \
    "anonymous_id != distinct_id OR type = 'capture' AND (event IN ('$identify', "  \
    "'$create_alias', '$merge_dangerously') OR "                                    \
    "multiSearchAny(properties, ['\"$set', '\"$unset', '\\\\u00'])))"

/* Any thread. Copies to the arena what the rules read of the column `properties`. *out is empty if
 * the event has no effect. False if the arena is full. */
bool person_rules_prepare(const struct queue_event *ev, struct slice properties,
                          struct arena *arena, struct slice *out) MUST_CHECK;
/* Applies a newly queued event with the properties from person_rules_prepare, or adds it to the
 * backlog once the cache is spent. A historical one never recreates a deleted person or overwrites
 * a newer value. A change that is refused is listed (person_refusals.h), and is not an error. */
int person_rules_capture(struct store *s, struct person_cache *cache, struct person_event event,
                         struct err *e) MUST_CHECK;
/* Applies a slice of a project's backlog, or a single entry. STORE_AGAIN: there may be more. */
int person_rules_catch_up(struct store *s, int64_t project, bool single, struct err *e) MUST_CHECK;
/* Applies an event at once, from event->properties instead of its text. */
int person_rules_apply(struct store *s, struct person_cache *cache,
                       const struct person_event *event, struct err *e) MUST_CHECK;
/* Applies a person from an export to the distinct id of an event that is not stored. Sets *changed
 * if that has an effect, provided that the cache held no changes. */
int person_rules_import(struct store *s, struct person_cache *cache,
                        const struct person_event *event, const struct exported_person *person,
                        bool *changed, struct err *e) MUST_CHECK;
/* Makes an erased id stand for an exported person (person_origins.h), so that no past data gives
 * that person a profile. Empties the one that it has got so far, unless it has a live value. It
 * does nothing if that person is a user from before erased->version, who only shared the device. */
int person_rules_disown(struct store *s, int64_t project, const char *project_name,
                        const struct uuid *origin, const struct person_id *erased,
                        struct err *e) MUST_CHECK;

enum person_id_role {
    PERSON_ID_OWN,    /* the distinct id */
    PERSON_ID_ALIAS,  /* the event only says that this is the same user */
    PERSON_ID_DEVICE, /* it may be shared */
    PERSON_ID_LISTED  /* an id of the person that the event states */
};
typedef int person_id_fn(void *ctx, struct slice id, enum person_id_role role, struct err *e);
/* Calls fn with each id that the rules could add to a person, some of them empty. `stated` is
 * zeroed if the event states no person. */
int person_rules_each_id(const struct person_event *event, const struct exported_person *stated,
                         person_id_fn *fn, void *ctx, struct err *e) MUST_CHECK;

#endif
