/* directory: the adapter whose destination is a directory of this machine, usually a mount.
 *
 * job.place is the directory, which must exist: it is never made, so that the empty place of a
 * mount that is not mounted is not filled. Files are PLACE/IDENTIFIER/NAME. */
#ifndef DELIVERER_TARGET_DIRECTORY_H
#define DELIVERER_TARGET_DIRECTORY_H

#include "files/target/artifact.h"

extern const struct artifact_adapter artifact_directory;

constexpr uint64_t DIRECTORY_SMALL_BYTES = 128U << 10; /* a copy below it is verified at once */

#endif
