/* The uploader's own Upload-Metadata keys, as the last field of an identity manifest's input line
 * and of a webhook's file notice. After a purge they are in proofs/ID.info, until archival. */
#ifndef FILES_PACKAGE_MANIFEST_METADATA_H
#define FILES_PACKAGE_MANIFEST_METADATA_H

#include "base/buf.h"
#include "base/err.h"

/* Takes the next key and base64 value from a header that was validated when it arrived. */
bool manifest_metadata_next(struct slice *header, struct slice *key, struct slice *value);
/* Appends the decoded value of `key` in such a header, if it has one. */
void manifest_metadata_put_value(struct buf *out, struct slice header, struct slice key);
/* Adds the field to the output of delivery_manifest_put, if the upload has such keys. */
int manifest_metadata_add(struct buf *manifest, const char *data, const char *object_id,
                          struct err *e) MUST_CHECK;
/* True if `manifest` equals `plain`, the output of delivery_manifest_put, apart from the field. */
bool manifest_metadata_extends(struct slice manifest, struct slice plain);
/* Before a purge, copies ID.info durably to proofs/ if it has such keys, or parts that a deletion
 * must find. Can be repeated. */
int manifest_metadata_keep(const char *data, const char *package_id, const char *object_id,
                           struct err *e) MUST_CHECK;
/* Appends a comma and the field, even if it is empty. With ERR_CORRUPT, its value is null. */
int manifest_metadata_put(struct buf *out, const char *data, const char *object_id,
                          struct err *e) MUST_CHECK;
/* Whether the upload's own keys and values are those of `header`, in any order. False if they
 * cannot be read. */
bool manifest_metadata_equals(const char *data, const char *object_id, struct slice header);

#endif
