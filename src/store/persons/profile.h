/* profile: a person's properties, each with the time of its last change.
 *
 * The stored form is {"name":[time,value],"removed":[time]}, sorted by name, with times in Unix
 * microseconds. The times let old events be applied in any order without undoing newer ones. */
#ifndef STORE_PROFILE_H
#define STORE_PROFILE_H

#include "base/buf.h"
#include "base/err.h"

#define PROFILE_BYTES_MAX (64u << 10) /* of the properties, without their times */

struct profile_change {
    struct slice set_once, set; /* strict JSON; anything but an object is ignored */
    struct slice unset;         /* an array of names, or an object */
    int64_t time_us;            /* not negative */
    bool historical;            /* it yields to values with a later time */
};

/* A profile in memory, where a change costs in proportion to its own size. Zeroed, it is empty. */
struct profile {
    struct buf text;    /* the stored form as it was loaded, then new names and values */
    struct buf entries; /* sorted by name; they point into text */
    size_t bytes, removed_bytes;
    bool changed, retimed; /* since the caller cleared them; retimed: a time has changed */
};

/* These fail with ERR_NO_MEMORY, or with ERR_CONFLICT if the result would be too large. The
 * properties are then unchanged. */
int profile_load(struct profile *p, struct slice stored, struct err *e) MUST_CHECK;
int profile_update(struct profile *p, const struct profile_change *change,
                   struct err *e) MUST_CHECK;
/* The values of `into` win, unless the other value was set after a historical merge. */
int profile_merge(struct profile *into, const struct profile *from,
                  const struct profile_change *change, struct err *e) MUST_CHECK;
/* Appends the stored form. */
void profile_write(struct profile *p, struct buf *out);
void profile_free(struct profile *p);

bool profile_change_is_empty(const struct profile_change *change);
/* Appends the properties of a stored form as a plain JSON object. */
void profile_put_properties(struct buf *out, struct slice profile);

#endif
