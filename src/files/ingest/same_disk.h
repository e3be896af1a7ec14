/* same_disk: whether a destination is on the data disk, without hanging on a dead mount. */
#ifndef FILES_INGEST_SAME_DISK_H
#define FILES_INGEST_SAME_DISK_H

#include <stdbool.h>

#include "base/slice.h"

/* A directory that is missing or does not respond counts as it did when last seen, or else as
 * another disk. Results are reused for ten seconds. Blocks for up to two seconds; any thread. */
bool same_disk(const char *data, struct slice directory);

#endif
