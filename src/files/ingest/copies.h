/* copies: the space that delivery has yet to take on the data disk.
 *
 * A file needs up to two copies there: one in a merged package, and one at a destination. All calls
 * block, and write nothing. */
#ifndef FILES_INGEST_COPIES_H
#define FILES_INGEST_COPIES_H

#include <stdatomic.h>

#include "base/buf.h"
#include "files/ingest/room.h"

#define COPIES_ID_SIZE      (UPLOAD_ID_LEN + 1)
#define COPIES_ID_BYTES_MAX ((size_t)65536 * COPIES_ID_SIZE)

/* The copies of a new file under these settings. `directory` is empty for other sinks. */
unsigned copies_needed(const char *data, bool merges, struct slice directory);
/* The same by a project's stored settings. `cache` saves rereading them; the caller frees it. */
unsigned copies_of_project(const char *data, struct slice project, struct buf *cache);
/* Adds a file that is not in the index yet. */
void copies_add_new(struct room_pending *sum, unsigned copies, uint64_t size);

/* Accepted files that the delivery process may not have indexed yet. */
struct unindexed {
    struct buf ids;  /* COPIES_ID_SIZE bytes each */
    bool incomplete; /* there may be others, so uploads/ must be listed */
};
void unindexed_add(struct unindexed *list, const char *id);

struct copies_counter {
    const char *data;
    struct uploads *uploads;
    atomic_bool stop;           /* ends a count with ERR_NOT_READY */
    struct unindexed unindexed; /* a count removes the files that it finds in the index */
    char index_id[17];          /* changes when the index is rebuilt */
};
/* Counts the space of all accepted files, at one moment of the index. */
int copies_count(struct copies_counter *counter, struct room_pending *out,
                 struct err *e) MUST_CHECK;

#endif
