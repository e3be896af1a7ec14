/* Validates bucket addresses and object keys before they reach a URL or a header. */
#include "net/s3_location.h"

#include "base/text.h"
#include "net/transfer.h"
#include "json/write.h"

#define DIGITS "0123456789"
#define LOWER  "abcdefghijklmnopqrstuvwxyz" DIGITS
#define NAME   "ABCDEFGHIJKLMNOPQRSTUVWXYZ" LOWER "-_"

static bool consists_of(const char *text, const char *characters)
{
    return text[0] != '\0' && text[strspn(text, characters)] == '\0';
}

struct slice s3_location_base(const struct s3_location *at)
{
    struct slice host = text_url_authority(at->endpoint), path = slice_cstr(host.ptr + host.len);

    path.len -= path.len > 0 && path.ptr[path.len - 1] == '/';
    return path;
}

int s3_location_check(const struct s3_location *at, struct err *e)
{
    char origin[TRANSFER_PLACE_MAX];
    struct slice base = s3_location_base(at);

    if (!text_is_name(text_url_authority(at->endpoint), SIZE_MAX, "-_.:[]") ||
        !transfer_place(at->endpoint, origin) ||
        (base.len > 0 && (base.ptr[0] != '/' || !consists_of(base.ptr, NAME "./~") ||
                          !s3_key_valid(slice_from(base, 1))))) {
        return err_set(e, ERR_USAGE,
                       "endpoint: expected https://HOST[:PORT][/PATH], without a user or query");
    }
    if (base.len > 0 && slice_eq(slice_from(base, 1), slice_cstr(at->bucket))) {
        return err_set(e, ERR_USAGE, "endpoint: leave out the bucket, which is a separate setting");
    }
    if (!consists_of(at->region, NAME)) {
        return err_set(e, ERR_USAGE, "region: expected a name such as us-east-1");
    }
    if (strlen(at->bucket) < 3 || !consists_of(at->bucket, NAME ".") || at->bucket[0] == '.') {
        return err_set(e, ERR_USAGE,
                       "bucket: expected a name of 3 to 63 letters, digits, dots and hyphens");
    }
    return 0;
}

bool s3_location_equal(const struct s3_location *a, const struct s3_location *b)
{
    return strcmp(a->endpoint, b->endpoint) == 0 && strcmp(a->region, b->region) == 0 &&
           strcmp(a->bucket, b->bucket) == 0 && a->path_style == b->path_style;
}

bool s3_location_uses_path(const struct s3_location *at)
{
    struct slice host = text_url_authority(at->endpoint);
    bool is_domain = memchr(host.ptr, '.', host.len) != NULL && host.ptr[0] != '[' &&
                     strspn(host.ptr, DIGITS ".:") < host.len;

    /* A wildcard certificate does not cover a bucket name with a dot. */
    return at->path_style || s3_location_base(at).len > 0 || !is_domain ||
           !consists_of(at->bucket, LOWER "-");
}

void s3_location_put_host(struct buf *out, const struct s3_location *at)
{
    if (!s3_location_uses_path(at)) {
        buf_printf(out, "%s.", at->bucket);
    }
    buf_put_slice(out, text_url_authority(at->endpoint));
}

bool s3_key_valid(struct slice key)
{
    size_t begin = 0, bad;

    if (key.len == 0 || key.len > S3_KEY_MAX || !utf8_valid(key, &bad)) {
        return false;
    }
    for (size_t i = 0; i <= key.len; i++) {
        unsigned char c = i == key.len ? '/' : (unsigned char)key.ptr[i];
        if (c < ' ' || c == 0x7f || c == '\\') {
            return false;
        }
        if (c == '/') {
            if (slice_starts(SLICE(".."), slice_of(key.ptr + begin, i - begin))) {
                return false;
            }
            begin = i + 1;
        }
    }
    return true;
}
