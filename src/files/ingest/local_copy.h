/* local_copy: whether the server still has an accepted file's bytes, as it tells their sender. */
#ifndef FILES_INGEST_LOCAL_COPY_H
#define FILES_INGEST_LOCAL_COPY_H

#include "files/package/delivery.h"

/* By its size alone. */
bool local_copy_exists(const char *data, const char *object_id, uint64_t size_bytes);
/* Whether the file is parked because its bytes are missing or damaged. The view must be known. */
bool local_copy_is_lost(const char *data, const struct delivery_view *view);

#endif
