/* person_links: which ids an event joins (docs/reference/persons.md).
 *
 * An identified person has fixed ids, such as the one that signed in, and devices that it has
 * claimed. A device leaves when its own id signs in, or when a past event shows an earlier claim.
 * Ids that were joined before the claim form a cluster, and move together. Among past events, the
 * outcome is therefore the same in any order: forced merges form the clusters, and each cluster in
 * which no id signs in belongs to its earliest claim.
 *
 * A daily ID is claimed like a device, so its first claim stays.
 *
 * The functions run inside a store job. A refused link sets `refusal`, and is not an error. */
#ifndef EVENTS_PERSON_LINKS_H
#define EVENTS_PERSON_LINKS_H

#include "store/persons/person_cache.h"
#include "store/persons/person_refusals.h"

struct person_link {
    struct person_cache *cache;
    int64_t project, event_ms;
    struct profile_change change;
    struct person_id id, other_id; /* with text and hash; other_id may have neither */
    struct person *person, *other; /* NULL if the id has none */
    enum person_refusal refusal;
};

/* Reads both ids and their persons. Call it first; the others keep the result up to date. */
int person_link_find(struct store *s, struct person_link *l, struct err *e) MUST_CHECK;
/* Gives id a person, unless it has one. */
int person_link_create(struct store *s, struct person_link *l, struct err *e) MUST_CHECK;
/* Makes id a fixed id of an identified person. */
int person_link_sign_in(struct store *s, struct person_link *l, struct err *e) MUST_CHECK;
/* Signs id in, and claims the device other_id for it. */
int person_link_identify(struct store *s, struct person_link *l, struct err *e) MUST_CHECK;
/* Claims other_id as a second name of id, so that it stays if it signs in. */
int person_link_alias(struct store *s, struct person_link *l, struct err *e) MUST_CHECK;
/* Joins the ids whatever their persons are. */
int person_link_force(struct store *s, struct person_link *l, struct err *e) MUST_CHECK;

#endif
