/* deliver_folder: names a package's folder from the metadata of its upload. */
#ifndef FILES_DELIVERY_DELIVER_FOLDER_H
#define FILES_DELIVERY_DELIVER_FOLDER_H

#include "files/upload/upload.h"
#include "store/destination/settings.h"

/* Replaces each {{UPLOAD.KEY}} in to->identifier. ERR_CORRUPT if the metadata is needed, but is
 * missing or damaged. */
int deliver_folder_fill(struct uploads *uploads, const char *object_id, bool merged,
                        struct artifact_sink *to, struct err *e) MUST_CHECK;

#endif
