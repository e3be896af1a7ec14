/* What the operations on persons share with each other and with erase-user. */
#ifndef API_OPERATIONS_PERSONS_H
#define API_OPERATIONS_PERSONS_H

#include "api/call.h"
#include "store/persons/persons.h"

// clang-format off
#define ALIAS_ONLY_FIELD                                                                       \
    FIELD(BOOL, "alias_only", "Present if only alias calls have named the person, such as the " \
          "site script's for its cookie", .optional = true)
#define USER_ID_FIELD                                                                          \
    FIELD(TEXT, "user_id", "The first of distinct_ids, in byte order, that does not have the " \
          "form of a device's ID. Absent if all have", .optional = true)
// clang-format on

/* Not in work. ERR_NOT_FOUND if there is no such person. */
int persons_by_uuid(struct call *call, const char *input, struct person *out,
                    struct err *e) MUST_CHECK;
/* Not in work. ERR_CONFLICT during a rebuild, when persons lack ids and a change would be lost. */
int persons_check_built(struct call *call, struct err *e) MUST_CHECK;

/* An id without a stored person still has a person_id in the views: its hash. Only the delivered
 * events can turn that back into the id, so it takes three phases to give the id a person. */
struct person_lookup {
    const char *input;
    bool needed;         /* no stored person has this UUID */
    struct person_id id; /* the search adds its text and first_ms */
};

/* In prepare. It also calls persons_check_built. */
int persons_lookup_start(struct call *call, const char *input, struct person_lookup *lookup,
                         struct err *e) MUST_CHECK;
/* In work, if needed. ERR_NOT_FOUND if no event has the id. */
int persons_lookup_search(struct call *call, struct person_lookup *lookup,
                          struct err *e) MUST_CHECK;
/* In write, if needed: stores the person, so that persons_by_uuid finds it. */
int persons_lookup_store(struct call *call, const struct person_lookup *lookup,
                         struct err *e) MUST_CHECK;
/* In work: finds the id that is `text` or has the hash; either may be NULL. */
int persons_search_events(struct call *call, const struct slice *text, const struct uuid *hash,
                          struct person_id *out, struct err *e) MUST_CHECK;

#endif
