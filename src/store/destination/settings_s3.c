/* The JSON form of a bucket's address, as plans and export settings store it. */
#include "store/destination/settings.h"
#include "json/read.h"
#include "json/writer.h"

void settings_put_s3(struct buf *b, const struct s3_location *at)
{
    jw_cstr(b, "endpoint", at->endpoint);
    jw_cstr(b, "region", at->region);
    jw_cstr(b, "bucket", at->bucket);
    jw_bool(b, "path_style", at->path_style);
}

bool settings_read_s3(struct slice object, struct s3_location *out)
{
    struct slice style;

    out->path_style =
        json_member(object, SLICE("path_style"), &style) && json_type_of(style) == JSON_TRUE;
    return json_member_text(object, SLICE("endpoint"), out->endpoint, sizeof out->endpoint) &&
           json_member_text(object, SLICE("region"), out->region, sizeof out->region) &&
           json_member_text(object, SLICE("bucket"), out->bucket, sizeof out->bucket);
}
