/* The uploader's own Upload-Metadata keys, as the last field of an identity manifest's input line.
 * A purge deletes ID.info, so the manifest is their only lasting copy. */
#ifndef FILES_PACKAGE_MANIFEST_METADATA_H
#define FILES_PACKAGE_MANIFEST_METADATA_H

#include "base/buf.h"
#include "base/err.h"

/* Takes the next key and base64 value from a header that was validated when it arrived. */
bool manifest_metadata_next(struct slice *header, struct slice *key, struct slice *value);
/* Adds the field to the output of delivery_manifest_put, if the upload has such keys. */
int manifest_metadata_add(struct buf *manifest, const char *data, const char *object_id,
                          struct err *e) MUST_CHECK;
/* True if `manifest` equals `plain`, the output of delivery_manifest_put, apart from the field. */
bool manifest_metadata_extends(struct slice manifest, struct slice plain);

#endif
