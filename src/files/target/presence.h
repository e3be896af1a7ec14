/* presence: looks for delivered files at a destination, by name and size. It reads no content and
 * writes nothing. */
#ifndef FILES_TARGET_PRESENCE_H
#define FILES_TARGET_PRESENCE_H

#include "files/target/artifact.h"
#include "files/target/listings.h"

/* Sets the result of each file. The job has only the destination and `stopping`, and `listings`
 * must be those of that destination. Blocks for about LOOKUP_WORK_MS, unless the destination
 * hangs. */
void presence_check(const char *sink, const struct artifact_job *job, struct listings *listings,
                    struct lookup *lookup);

#endif
