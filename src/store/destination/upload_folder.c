/* Why different values never share a folder, even where case is ignored:
 *
 * - Names are lower case. A kept value never begins with '_', and a hashed one always does.
 * - No name contains a separator, and there is one between any two names.
 * - Everything else in the identifier has a fixed length, since the file name is not allowed. */
#include "store/destination/upload_folder.h"

#include "base/ensure.h"
#include "base/hash.h"
#include "store/destination/destination.h"

#define KEPT_VALUE_MAX 64
#define SHARED_NAME    "_shared"

static_assert(1 + SHA256_HEX_LEN >= KEPT_VALUE_MAX, "a hashed name is the longest");

/* Takes the text before the next placeholder, and its key, from *rest. */
static bool next_placeholder(struct slice *rest, struct slice *before, struct slice *key)
{
    for (size_t at = 0; at < rest->len; at++) {
        size_t length = template_upload_prefix(slice_from(*rest, at), key);
        if (length > 0) {
            *before = slice_of(rest->ptr, at);
            *rest = slice_from(*rest, at + length);
            return true;
        }
    }
    return false;
}

bool upload_folder_used(const struct artifact_sink *to)
{
    struct slice rest = slice_cstr(to->identifier), before, key;

    return next_placeholder(&rest, &before, &key);
}

static bool can_keep(struct slice value)
{
    for (size_t i = 0; i < value.len; i++) {
        char c = value.ptr[i];
        bool alphanumeric = (c >= 'a' && c <= 'z') || (c >= '0' && c <= '9');
        if (!alphanumeric && (i == 0 || (c != '_' && c != '-'))) {
            return false;
        }
    }
    return value.len > 0 && value.len <= KEPT_VALUE_MAX;
}

static void put_name(struct buf *out, struct slice value)
{
    uint8_t digest[SHA256_LEN];
    char hex[SHA256_HEX_LEN];

    if (can_keep(value)) {
        buf_put_slice(out, value);
        return;
    }
    sha256_once(value, digest);
    hex_encode(hex, digest, sizeof digest);
    buf_put_char(out, '_');
    buf_put(out, hex, sizeof hex);
}

static int refuse(struct err *e, const char *why)
{
    return err_set(e, ERR_INVALID_PROJECT, "artifacts.identifier: %s", why);
}

int upload_folder_fill(struct artifact_sink *to, upload_value_fn *lookup, struct slice metadata,
                       struct err *e)
{
    if (!upload_folder_used(to)) {
        return 0;
    }
    struct buf filled = {.limit = sizeof to->identifier}, value = {0};
    struct slice rest = slice_cstr(to->identifier), before, key;
    int r = 0;

    while (!value.failed && next_placeholder(&rest, &before, &key)) {
        buf_put_slice(&filled, before);
        if (lookup == NULL) {
            buf_put_cstr(&filled, SHARED_NAME);
        } else {
            buf_clear(&value);
            lookup(&value, metadata, key);
            put_name(&filled, buf_slice(&value));
        }
    }
    buf_put_slice(&filled, rest);
    buf_put_char(&filled, '\0');
    if (value.failed || filled.no_memory) {
        r = err_set(e, ERR_NO_MEMORY, "out of memory for a folder's name");
    } else if (filled.failed) {
        r = refuse(e, "it can expand to a value that is too long");
    } else {
        memcpy(to->identifier, filled.ptr, filled.len);
    }
    buf_free(&value);
    buf_free(&filled);
    return r;
}

int upload_folder_fill_shared(struct artifact_sink *to, struct err *e)
{
    return upload_folder_fill(to, NULL, SLICE(""), e);
}

static bool names_are_separated(struct slice rest)
{
    struct slice before, key;

    for (bool first = true; next_placeholder(&rest, &before, &key); first = false) {
        if (!first && memchr(before.ptr, '.', before.len) == NULL &&
            memchr(before.ptr, '/', before.len) == NULL) {
            return false;
        }
    }
    return true;
}

static void absent_value(struct buf *out, struct slice metadata, struct slice key)
{
    (void)out;
    (void)metadata;
    (void)key;
}

int upload_folder_check(struct artifact_sink *to, struct err *e)
{
    const unsigned file_names = 1u << TEMPLATE_FILENAME | 1u << TEMPLATE_PACKAGE_FILENAME;
    const struct slice identifier = slice_cstr(to->identifier);

    if (!upload_folder_used(to)) {
        return 0;
    }
    if (strcmp(to->sink, DESTINATION_ARCHIVE) == 0) {
        return refuse(e, "{{UPLOAD.KEY}} cannot be used with the sink internet_archive, whose "
                         "names are permanent");
    }
    if (strcmp(to->packager, DELIVERY_MERGEWARC) == 0) {
        return refuse(e, "{{UPLOAD.KEY}} cannot be used with the packager mergewarc, whose "
                         "packages hold many uploads");
    }
    if (to->key_optional) {
        return refuse(e, "{{UPLOAD.KEY}} needs require_key, or anybody could upload to any folder");
    }
    if ((template_uses(identifier) & file_names) != 0) {
        return refuse(e, "it cannot contain both {{UPLOAD.KEY}} and the file name, or different "
                         "values could share a folder");
    }
    if (!names_are_separated(identifier)) {
        return refuse(e, "put '.' (or '/' on S3) between two {{UPLOAD.KEY}} placeholders, or "
                         "different values could share a folder");
    }
    return upload_folder_fill(to, absent_value, SLICE(""), e);
}
