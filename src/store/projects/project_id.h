/* project_id: the rule for the ID of a new project. */
#ifndef STORE_PROJECT_ID_H
#define STORE_PROJECT_ID_H

#include "base/err.h"
#include "base/slice.h"

/* ERR_INVALID_PROJECT says what is wrong with it. */
int project_id_check(struct slice id, struct err *e) MUST_CHECK;

#endif
