/* metadata: Upload-Metadata, a comma list of `key base64value` (spec/tus.md section 2, cases T10
 * and T11).
 *
 * The whole list is checked, also the pairs that mean nothing to us: it is given back on HEAD as it
 * was sent. Used are project, checksum, filename and relativePath. A filename is never a reason to
 * refuse: one that is too long counts as none, and a NUL or a byte that is not UTF-8 becomes '_'.
 * Nothing here gets near a path.
 *
 * Everything is an answer to a client. Cost: keys are compared with each other, so their number is
 * bounded. */
#include <stdio.h>
#include <string.h>

#include "base/base64.h"
#include "base/text.h"
#include "files/ingest/head.h"
#include "json/write.h"

#define KEY_SHOWN_MAX 64

/* The text of a value of at most cap - 1 bytes, or an empty one. */
static void take_text(struct slice text, char *out, size_t cap)
{
    size_t len = 0;
    if (!base64_decode(text, BASE64_STANDARD_PADDED, out, cap - 1, &len) ||
        memchr(out, '\0', len) != NULL || !utf8_valid(slice_of(out, len), NULL)) {
        len = 0;
    }
    out[len] = '\0';
}

static void take_filename(struct slice text, char out[UPLOAD_FILENAME_MAX + 1])
{
    size_t len = 0, bad = 0;
    if (!base64_decode(text, BASE64_STANDARD_PADDED, out, UPLOAD_FILENAME_MAX, &len)) {
        len = 0;
    }
    for (size_t at = 0; !utf8_valid(slice_of(out + at, len - at), &bad); at += bad + 1) {
        out[at + bad] = '_';
    }
    for (char *nul; (nul = memchr(out, '\0', len)) != NULL;) {
        *nul = '_';
    }
    out[len] = '\0';
}

static void take_checksum(struct slice text, char out[BLAKE3_HEX_LEN + 1])
{
    static const char prefix[] = "blake3:";
    char value[sizeof prefix + BLAKE3_HEX_LEN];
    take_text(text, value, sizeof value);
    out[0] = '\0';
    if (slice_starts(slice_cstr(value), slice_cstr(prefix)) && strlen(value) == sizeof value - 1) {
        memcpy(out, value + sizeof prefix - 1, BLAKE3_HEX_LEN + 1);
    }
}

static void take(struct slice key, struct slice text, struct metadata *out)
{
    if (slice_eq(key, SLICE("project"))) {
        out->has_project = true;
        take_text(text, out->project, sizeof out->project);
    } else if (slice_eq(key, SLICE("checksum"))) {
        out->has_checksum = true;
        take_checksum(text, out->checksum);
    } else if (slice_eq(key, SLICE("filename"))) {
        take_filename(text, out->filename);
    } else if (slice_eq(key, SLICE("relativePath"))) {
        take_filename(text, out->relative_path);
    }
}

/* Uppy sends the path within a dropped folder, and the text "null" for any other file. */
static void name_by_path(struct metadata *m)
{
    const char *path = m->relative_path + strspn(m->relative_path, "/");
    const char *slash = strrchr(path, '/');
    bool climbs = strncmp(path, "../", 3) == 0 || strstr(path, "/../") != NULL;
    if (slash != NULL && !climbs && strcmp(slash + 1, m->filename) == 0) {
        memcpy(m->filename, path, strlen(path) + 1);
    }
}

static int bad(struct err *e, struct slice key, const char *what)
{
    int n = (int)(key.len < KEY_SHOWN_MAX ? key.len : KEY_SHOWN_MAX);
    return err_set(e, ERR_INVALID_METADATA, "Upload-Metadata: the key \"%.*s\" %s", n, key.ptr,
                   what);
}

static int take_pair(struct slice pair, struct slice *key, struct metadata *out, struct err *e)
{
    size_t n = 0;
    *key = pair;
    while (n < pair.len && !ascii_space(pair.ptr[n])) {
        if (pair.ptr[n] < 0x21 || pair.ptr[n] > 0x7e) {
            return err_set(e, ERR_INVALID_METADATA,
                           "Upload-Metadata: a key has a byte that is not visible ASCII");
        }
        n++;
    }
    key->len = n;
    if (n == 0) {
        return bad(e, *key, "is empty");
    }
    struct slice value = slice_trim(slice_from(pair, n));
    if (!base64_valid(value, BASE64_STANDARD_PADDED)) {
        return bad(e, *key, "has a value that is not base64");
    }
    take(*key, value, out);
    return 0;
}

int metadata_parse(struct slice list, struct metadata *out, struct err *e)
{
    struct slice keys[METADATA_KEYS_MAX];
    unsigned count = 0;
    *out = (struct metadata){0};
    if (list.len > UPLOAD_METADATA_MAX) {
        return err_set(e, ERR_INVALID_METADATA, "Upload-Metadata is longer than %d bytes",
                       UPLOAD_METADATA_MAX);
    }
    struct slice rest = slice_trim(list);
    bool more = rest.len > 0;
    while (more) {
        const char *comma = memchr(rest.ptr, ',', rest.len);
        size_t n = comma == NULL ? rest.len : (size_t)(comma - rest.ptr);
        if (count == METADATA_KEYS_MAX) {
            return err_set(e, ERR_INVALID_METADATA, "Upload-Metadata has more than %d keys",
                           METADATA_KEYS_MAX);
        }
        int r = take_pair(slice_trim(slice_of(rest.ptr, n)), &keys[count], out, e);
        if (r != 0) {
            return r;
        }
        for (unsigned i = 0; i < count; i++) {
            if (slice_eq(keys[i], keys[count])) {
                return bad(e, keys[count], "appears more than once");
            }
        }
        count++;
        more = comma != NULL;
        rest = slice_from(rest, n + (more ? 1 : 0));
    }
    name_by_path(out);
    return 0;
}

int metadata_project(const struct metadata *m, struct err *e)
{
    if (!m->has_project) {
        return err_set(e, ERR_INVALID_PROJECT,
                       "Upload-Metadata has no project, and the URL has no valid ?project=NAME");
    }
    return text_is_name(slice_cstr(m->project), SIZE_MAX, "._:-")
               ? 0
               : err_set(e, ERR_INVALID_PROJECT, "the project name is invalid");
}

int metadata_checksum(const struct metadata *m, struct err *e)
{
    bool fit = m->checksum[0] != '\0';
    for (const char *p = m->checksum; *p != '\0'; p++) {
        fit = fit && ((*p >= '0' && *p <= '9') || (*p >= 'a' && *p <= 'f'));
    }
    if (!fit) {
        return err_set(e, ERR_INVALID_CHECKSUM,
                       m->has_checksum
                           ? "checksum must be blake3: and 64 lower-case hexadecimal digits"
                           : "Upload-Metadata has no checksum (blake3: and 64 digits); send one, "
                             "or run `tallyman project set ID --no-require-checksum`");
    }
    return 0;
}
