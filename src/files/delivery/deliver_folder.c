/* The values come from uploads/ID.info and never from the index, so a retry, a rebuilt index and a
 * restored server all choose the same folder. Unreadable metadata does not count as absent: that
 * would put the files of different users into one folder. */
#include "files/delivery/deliver_folder.h"

#include "files/package/manifest_metadata.h"
#include "store/destination/upload_folder.h"

int deliver_folder_fill(struct uploads *uploads, const char *object_id, bool merged,
                        struct artifact_sink *to, struct err *e)
{
    struct upload_info info;

    if (!upload_folder_used(to)) {
        return 0;
    }
    if (merged) { /* it was formed before the project stopped merging */
        return upload_folder_fill_shared(to, e);
    }
    int r = upload_load(uploads, slice_cstr(object_id), &info, e);
    if (r == ERR_NOT_FOUND || r == ERR_CORRUPT) {
        return err_set(e, ERR_CORRUPT,
                       "its folder is named from uploads/%s.info, which is missing or damaged",
                       object_id);
    }
    if (r != 0) {
        return r;
    }
    return upload_folder_fill(to, manifest_metadata_put_value, slice_cstr(info.metadata), e);
}
