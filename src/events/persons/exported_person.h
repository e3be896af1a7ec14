/* What PostHog's exports state about the person of a distinct id. */
#ifndef EVENTS_EXPORTED_PERSON_H
#define EVENTS_EXPORTED_PERSON_H

#include "base/buf.h"

/* In SQL: the column `raw` may state a person. */
#define EXPORTED_PERSON_CONDITION "multiSearchAny(raw, ['\"person_id\"', '\"distinct_ids\"'])"

struct exported_person {
    struct slice id;           /* PostHog's, or else the first of distinct_ids */
    struct slice distinct_ids; /* a JSON array, or empty */
    struct slice anonymous_id; /* JSON: a device that the user claims; or empty */
    struct slice properties;   /* a strict JSON object, or empty */
    int64_t time_us;           /* of the properties; 0 for the time of the event */
    bool identified, deleted;
};

/* A quick check that lets most other events skip exported_person_read. */
bool exported_person_may_be_in(struct slice event);
/* Reads person_id and person_properties, or else the object `person`, from any text. False if
 * it states no person, or if `memory`, which holds the properties, has failed. */
bool exported_person_read(struct slice event, struct exported_person *out, struct buf *memory);
/* Whether exported_person_read would find a person. It is quick for an SDK's event. */
bool exported_person_is_in(struct slice event);
/* These read checked JSON values. The second repairs an object, or the JSON text of one, into
 * `out`, and accepts an absent value. */
bool exported_person_read_id(struct slice value, struct slice *out);
bool exported_person_read_properties(struct slice value, struct buf *out);

#endif
