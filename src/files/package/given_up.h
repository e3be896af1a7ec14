/* given_up: accepted files that are lost or damaged, and that the operator has given up.
 *
 * The empty file DATA/given-up/ID is the record. Such a file keeps its receipt, but is no longer
 * delivered, verified or backed up. All calls block. */
#ifndef ARTIFACT_PACKAGE_GIVEN_UP_H
#define ARTIFACT_PACKAGE_GIVEN_UP_H

#include <stdbool.h>

#include "base/err.h"

#define GIVEN_UP_FOLDER "given-up"

struct delivery_index;

bool given_up_has(const char *data, const char *object_id);
/* Durable when it returns. */
int given_up_commit(const char *data, const char *object_id, struct err *e) MUST_CHECK;
/* For the owner of the index: removes the file from it, unless its delivery is verified. The other
 * members of its package wait for a new one. ERR_NOT_READY while a worker has the package. */
int given_up_remove(struct delivery_index *ix, const char *data, const char *object_id,
                    struct err *e) MUST_CHECK;

#endif
