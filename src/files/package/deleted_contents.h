/* deleted_contents: the checksums of the files that were deleted on request. A deletion removes the
 * file's name, so only its content tells a sender without records not to send it again.
 *
 * The deletions that were read once stay in memory, in about 100 bytes each. Any thread may call,
 * and all calls block. */
#ifndef FILES_PACKAGE_DELETED_CONTENTS_H
#define FILES_PACKAGE_DELETED_CONTENTS_H

#include <pthread.h>

#include "files/upload/upload.h"

struct deleted_contents {
    pthread_mutex_t lock;
    struct deleted_content *known; /* by object ID */
    size_t count;
};

void deleted_contents_init(struct deleted_contents *d);
void deleted_contents_destroy(struct deleted_contents *d);

/* Visits the deleted files of the current project of that name, except empty ones. The checksum has
 * no prefix. */
typedef void deleted_content_fn(void *ctx, const char *object_id, const char *checksum);
int deleted_contents_each(struct deleted_contents *d, const char *data, struct uploads *uploads,
                          const char *project, deleted_content_fn *visit, void *ctx,
                          struct err *e) MUST_CHECK;

#endif
