/* What erase-events shares with the operations on persons. */
#ifndef API_OPERATIONS_PERSONS_H
#define API_OPERATIONS_PERSONS_H

#include "api/call.h"
#include "store/persons/persons.h"

/* Not in work. Both return ERR_NOT_FOUND if there is no such person. */
int persons_by_uuid(struct call *call, const char *input, struct person *out,
                    struct err *e) MUST_CHECK;
int persons_by_distinct_id(struct call *call, struct person *out, struct err *e) MUST_CHECK;

#endif
