/* profile: a person's properties, each with the time of its last change.
 *
 * The stored form is {"name":[time,value],"removed":[time]}, sorted by name, with times in Unix
 * microseconds. The times let old events be applied in any order without undoing newer ones. */
#ifndef STORE_PROFILE_H
#define STORE_PROFILE_H

#include "base/buf.h"

#define PROFILE_BYTES_MAX (64u << 10) /* of the properties, without their times */

struct profile_change {
    struct slice set_once, set; /* strict JSON; anything but an object is ignored */
    struct slice unset;         /* an array of names, or an object */
    int64_t time_us;            /* not negative */
    bool historical;            /* it yields to values with a later time */
};

/* These append the new profile to out, and return false if it is too large. */
bool profile_update(struct slice profile, const struct profile_change *change, struct buf *out);
/* The values of `into` win, unless the other value was set after a historical merge. */
bool profile_merge(struct slice into, struct slice from, const struct profile_change *change,
                   struct buf *out);
bool profile_change_is_empty(const struct profile_change *change);
/* Appends the properties as a plain JSON object. */
void profile_put_properties(struct buf *out, struct slice profile);

#endif
