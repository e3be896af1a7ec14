/* upload_watch: the IDs of uploads that may be unfinished, so that the cleaner need not list the
 * accepted ones. The list is bounded and only in memory; a scan of uploads/ rebuilds it. */
#ifndef FILES_UPLOAD_UPLOAD_WATCH_H
#define FILES_UPLOAD_UPLOAD_WATCH_H

#include "files/upload/upload.h"

#define UPLOAD_WATCH_MAX 131072

struct upload_watch {
    char (*ids)[UPLOAD_ID_LEN + 1];
    size_t count, capacity;
    bool complete; /* false at first, and after an ID did not fit */
};

/* From any thread, after the change to the upload's files. */
void upload_watch_add(struct uploads *us, const char *id);
/* Returns the list without duplicates, and starts an empty one. The caller frees `ids`, and adds
 * those again that are still unfinished. */
struct upload_watch upload_watch_take(struct uploads *us);
/* As uploads_scan, for these IDs only. */
int uploads_scan_watched(struct uploads *us, const struct upload_watch *watched,
                         int (*each)(void *ctx, const struct upload_seen *seen), void *ctx,
                         struct err *e) MUST_CHECK;

#endif
