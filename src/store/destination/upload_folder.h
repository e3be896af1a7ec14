/* upload_folder: {{UPLOAD.KEY}} in `identifier`, which names a folder from an upload's metadata.
 *
 * These placeholders are replaced in a copy of the settings before a plan is made from it, so a
 * plan holds only the resulting name. One that is left in makes the identifier invalid. */
#ifndef DESTINATION_UPLOAD_FOLDER_H
#define DESTINATION_UPLOAD_FOLDER_H

#include "store/destination/settings.h"

/* Appends the upload's value for `key`, or nothing if it has none. */
typedef void upload_value_fn(struct buf *out, struct slice metadata, struct slice key);

bool upload_folder_used(const struct artifact_sink *to);
/* Refuses settings under which anybody could choose a folder, or two values could share one.
 * Otherwise replaces the placeholders with names of the greatest length, for further checks. */
int upload_folder_check(struct artifact_sink *to, struct err *e) MUST_CHECK;
/* Replaces the placeholders with the names for one upload. */
int upload_folder_fill(struct artifact_sink *to, upload_value_fn *lookup, struct slice metadata,
                       struct err *e) MUST_CHECK;
/* The same for a file that covers many uploads: a ledger part or a merged package. It gets a name
 * that no value can produce. */
int upload_folder_fill_shared(struct artifact_sink *to, struct err *e) MUST_CHECK;

#endif
