/* A missing or damaged ID.info does not stop a delivery; verify reports it. */
#include "files/package/manifest_metadata.h"

#include <stdio.h>

#include "base/base64.h"
#include "base/ensure.h"
#include "files/package/package_internal.h"
#include "files/package/proof.h"
#include "files/upload/upload_internal.h"
#include "json/write.h"

#define FIELD_START ",\"metadata\":{"
#define INPUT_END   "}\n{\"type\":\"output\""

bool manifest_metadata_next(struct slice *header, struct slice *key, struct slice *value)
{
    if (header->len == 0) {
        return false;
    }
    const char *comma = memchr(header->ptr, ',', header->len);
    size_t length = comma == NULL ? header->len : (size_t)(comma - header->ptr);
    struct slice pair = slice_trim(slice_of(header->ptr, length));

    *key = slice_of(pair.ptr, 0);
    while (key->len < pair.len && !ascii_space(pair.ptr[key->len])) {
        key->len++;
    }
    *value = slice_trim(slice_from(pair, key->len));
    *header = slice_from(*header, length + (comma != NULL));
    return key->len > 0;
}

void manifest_metadata_put_value(struct buf *out, struct slice header, struct slice key)
{
    for (struct slice name, value; manifest_metadata_next(&header, &name, &value);) {
        if (slice_eq(name, key)) {
            (void)base64_put_decoded(out, value, BASE64_STANDARD_PADDED);
        }
    }
}

static bool is_own(struct slice key, struct slice value)
{
    /* Uppy sends "null" for a file outside a folder. */
    return !slice_eq(key, SLICE("project")) && !slice_eq(key, SLICE("checksum")) &&
           !slice_eq(key, SLICE("filename")) &&
           !(slice_eq(key, SLICE("relativePath")) && slice_eq(value, SLICE("bnVsbA==")));
}

/* Writes nothing and returns false if the uploader sent no keys of its own. */
static bool put_field(struct buf *out, struct slice header)
{
    char text[UPLOAD_METADATA_MAX];
    bool any = false;

    for (struct slice key, value; manifest_metadata_next(&header, &key, &value);) {
        size_t length = 0;
        if (!is_own(key, value)) {
            continue;
        }
        buf_put_cstr(out, any ? "," : FIELD_START);
        any = true;
        json_put_string(out, key);
        if (base64_decode(value, BASE64_STANDARD_PADDED, text, sizeof text, &length) &&
            utf8_valid(slice_of(text, length), NULL)) {
            buf_put_char(out, ':');
            json_put_string(out, slice_of(text, length));
        } else {
            buf_put_cstr(out, ":{\"base64\":");
            json_put_string(out, value);
            buf_put_char(out, '}');
        }
    }
    buf_put_cstr(out, any ? "}" : "");
    return any;
}

/* Replaces *json with FOLDER/ID.info, and parses it. Free *json in every case. */
static int read_info(const char *data, const char *folder, const char *object_id, struct buf *json,
                     struct upload_info *info, struct err *e)
{
    char name[DELIVERY_SOURCE_MAX];

    buf_free(json);
    (void)snprintf(name, sizeof name, "%s/%s.info", folder, object_id);
    int r = package_text(data, name, UPLOAD_INFO_MAX, json, e);
    return r != 0 ? r : upload_info_parse(buf_slice(json), info, e);
}

static size_t field_offset(struct slice plain)
{
    const char *end = memmem(plain.ptr, plain.len, INPUT_END, sizeof INPUT_END - 1);

    ensure(end != NULL);
    return (size_t)(end - plain.ptr);
}

int manifest_metadata_add(struct buf *manifest, const char *data, const char *object_id,
                          struct err *e)
{
    struct upload_info info;
    struct buf json = {0}, extended = {.limit = DELIVERY_TEXT_MAX};

    int r = read_info(data, "uploads", object_id, &json, &info, e);
    buf_free(&json);
    if (r != 0 || manifest->failed) {
        return r == ERR_NOT_FOUND || r == ERR_CORRUPT ? 0 : r;
    }
    size_t at = field_offset(buf_slice(manifest));
    buf_put(&extended, manifest->ptr, at);
    put_field(&extended, slice_cstr(info.metadata));
    buf_put_slice(&extended, slice_from(buf_slice(manifest), at));
    buf_free(manifest);
    *manifest = extended;
    return 0;
}

bool manifest_metadata_extends(struct slice manifest, struct slice plain)
{
    if (manifest.len <= plain.len) {
        return slice_eq(manifest, plain);
    }
    size_t at = field_offset(plain), field_bytes = manifest.len - plain.len;
    return slice_starts(manifest, slice_of(plain.ptr, at)) &&
           slice_starts(slice_from(manifest, at), SLICE(FIELD_START)) &&
           slice_eq(slice_from(manifest, at + field_bytes), slice_from(plain, at));
}

int manifest_metadata_keep(const char *data, const char *package_id, const char *object_id,
                           struct err *e)
{
    struct upload_info info;
    struct buf json = {0}, field = {0};
    char temp[PACKAGE_PATH_BYTES], path[PACKAGE_PATH_BYTES], folder[PACKAGE_PATH_BYTES];
    int r = read_info(data, "uploads", object_id, &json, &info, e);

    if (r == 0 && (info.parts.count > 0 || put_field(&field, slice_cstr(info.metadata)))) {
        (void)snprintf(temp, sizeof temp, "%s/proofs/" PROOF_TEMP "%s" PROOF_TAIL, data,
                       package_id);
        (void)snprintf(path, sizeof path, "%s/proofs/%s.info", data, object_id);
        package_path(folder, data, PROOF_FOLDER);
        r = upload_commit_file(temp, path, folder, buf_slice(&json), e);
    } else if (r == ERR_NOT_FOUND || r == ERR_CORRUPT) {
        r = 0;
    }
    buf_free(&field);
    buf_free(&json);
    return r;
}

static int read_kept_info(const char *data, const char *object_id, struct upload_info *info,
                          struct err *e)
{
    struct buf json = {};
    int r = read_info(data, "uploads", object_id, &json, info, e);

    if (r == ERR_NOT_FOUND) { /* in this order, a concurrent purge cannot hide both */
        r = read_info(data, PROOF_FOLDER, object_id, &json, info, e);
    }
    buf_free(&json);
    return r;
}

static bool includes(struct slice header, struct slice pairs)
{
    for (struct slice key, value; manifest_metadata_next(&pairs, &key, &value);) {
        struct slice rest = header, other_key, other_value;
        bool found = !is_own(key, value);

        while (!found && manifest_metadata_next(&rest, &other_key, &other_value)) {
            found = slice_eq(key, other_key) && slice_eq(value, other_value);
        }
        if (!found) {
            return false;
        }
    }
    return true;
}

bool manifest_metadata_equals(const char *data, const char *object_id, struct slice header)
{
    struct upload_info info;
    int r = read_kept_info(data, object_id, &info, &(struct err){});
    const struct slice own = r == 0 ? slice_cstr(info.metadata) : SLICE("");

    return (r == 0 || r == ERR_NOT_FOUND) && includes(own, header) && includes(header, own);
}

int manifest_metadata_put(struct buf *out, const char *data, const char *object_id, struct err *e)
{
    struct upload_info info;
    int r = read_kept_info(data, object_id, &info, e);

    if (r != 0 || !put_field(out, slice_cstr(info.metadata))) {
        buf_put_cstr(out, r == ERR_CORRUPT ? ",\"metadata\":null" : FIELD_START "}");
    }
    return r == ERR_NOT_FOUND ? 0 : r;
}
