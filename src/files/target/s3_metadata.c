/* An uploader's metadata is never a reason to refuse a file that already has its receipt. */
#include "files/target/s3_metadata.h"

#include "base/log.h"
#include "files/package/manifest_metadata.h"
#include "store/destination/template.h"
#include "json/read.h"
#include "json/write.h"

static bool add(struct s3_attributes *out, struct slice name, struct slice value)
{
    return slice_eq(name, SLICE("content-type"))
               ? s3_attributes_set_type(out, value)
               : utf8_valid(value, NULL) && s3_attributes_add(out, name, value);
}

int s3_metadata_of(const struct artifact_job *job, struct s3_attributes *out, struct err *e)
{
    struct json_iter members = json_iter_object(job->metadata);
    struct slice name, list, first, raw, key;
    bool failed = false;

    *out = (struct s3_attributes){0};
    while (!failed && json_next_member(&members, &name, &list)) {
        struct json_iter values = json_iter_array(list);
        struct buf value = {0};
        if (!json_next_element(&values, &first) || !json_string_raw(first, &raw)) {
            continue;
        }
        if (template_upload_key(raw, &key)) {
            manifest_metadata_put_value(&value, job->upload_metadata, key);
        } else {
            json_unescape(raw, &value);
        }
        failed = value.failed;
        if (!failed && value.len > 0 && !add(out, name, buf_slice(&value))) {
            log_line(LOG_WARN, "deliver", "%s: the metadata %.*s is invalid or too long for S3",
                     job->identifier, (int)name.len, name.ptr);
        }
        buf_free(&value);
    }
    return failed ? err_set(e, ERR_NO_MEMORY, "out of memory for metadata") : 0;
}
