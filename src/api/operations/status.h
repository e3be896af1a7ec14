/* status: what the server's status and a project's status share. */
#ifndef API_OPERATIONS_STATUS_H
#define API_OPERATIONS_STATUS_H

#include "api/api.h"
#include "base/problem.h"

extern const struct field manage_problem_fields[];
#define PROJECT_PROBLEMS_FIELD                                              \
    FIELD(OBJECTS, "problems", "The project's conditions that need action", \
          .members = manage_problem_fields)
/* The work after manage_delivery_prepare. Leaves the member "problems" in call->scratch. */
operation_fn manage_read_project_state;
/* Appends an array element to `out`, which is a struct buf. */
void manage_put_problem(void *out, const struct problem *p);

#endif
