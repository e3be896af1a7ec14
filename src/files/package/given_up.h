/* given_up: accepted files that are lost or damaged, and that the operator has given up.
 *
 * The empty file DATA/given-up/ID is the record. Such a file keeps its receipt, but is no longer
 * delivered, verified or backed up. The same holds for a deleted file, whose marker is not empty
 * (file_deletion.h). All calls block. */
#ifndef ARTIFACT_PACKAGE_GIVEN_UP_H
#define ARTIFACT_PACKAGE_GIVEN_UP_H

#include <stdbool.h>

#include "base/err.h"
#include "base/slice.h"

#define GIVEN_UP_FOLDER "given-up"

struct delivery_index;

bool given_up_has(const char *data, const char *object_id);
/* Held while a marker is decided on and written. Pass *fd to given_up_unlock in every case. */
int given_up_lock(const char *data, int *fd, struct err *e) MUST_CHECK;
void given_up_unlock(int fd);
/* Replaces the marker durably. */
int given_up_write(const char *data, const char *object_id, struct slice content,
                   struct err *e) MUST_CHECK;
/* Writes an empty marker, under the lock. ERR_CONFLICT if the file was deleted. */
int given_up_commit(const char *data, const char *object_id, struct err *e) MUST_CHECK;
/* For the owner of the index: removes the file from it, unless its delivery is verified. The other
 * members of its package wait for a new one. ERR_NOT_READY while a worker has the package.
 * A deleted file that is not merged is removed in any state, and its package's files stay. So is a
 * whole merged package if the file was deleted with its project; that deletes the other members. */
int given_up_remove(struct delivery_index *ix, const char *data, const char *object_id,
                    struct err *e) MUST_CHECK;
/* Call before a transfer begins. If a member of the package was deleted, this removes
 * that member as above and returns 1. Otherwise it returns 0 or an error. */
int given_up_cancel_transfer(struct delivery_index *ix, const char *data, const char *package_id,
                             struct err *e) MUST_CHECK;

#endif
