/* Mistakes are found here, before any file is read or a command is saved for resume. */
#include "client/put/metadata.h"

#include "base/base64.h"

static struct slice key_of(const char *option)
{
    return slice_of(option, strcspn(option, "="));
}

static int check_option(const struct arg_texts *options, unsigned index, struct err *e)
{
    const struct slice key = key_of(options->item[index]);

    if (key.len == 0 || key.ptr[key.len] != '=') {
        return err_set(e, ERR_USAGE, "must be KEY=VALUE");
    }
    for (size_t i = 0; i < key.len; i++) {
        if (key.ptr[i] <= ' ' || key.ptr[i] > '~' || key.ptr[i] == ',') {
            return err_set(e, ERR_USAGE, "a key must be visible ASCII without spaces or commas");
        }
    }
    if (slice_eq(key, SLICE("project")) || slice_eq(key, SLICE("checksum")) ||
        slice_eq(key, SLICE("filename"))) {
        return err_set(e, ERR_USAGE, "the keys project, checksum and filename are reserved");
    }
    for (unsigned i = 0; i < index; i++) {
        if (slice_eq(key, key_of(options->item[i]))) {
            return err_set(e, ERR_USAGE, "a key is given twice: %.*s", (int)key.len, key.ptr);
        }
    }
    return 0;
}

int put_metadata_encode(const struct arg_texts *options, char out[TUS_METADATA_MAX + 1],
                        struct err *e)
{
    size_t length = 0;

    for (unsigned i = 0; i < options->count; i++) {
        int r = check_option(options, i, e);
        if (r != 0) {
            return r;
        }
        const struct slice key = key_of(options->item[i]);
        const struct slice value = slice_cstr(key.ptr + key.len + 1);
        if (i > 0) {
            out[length++] = ',';
        }
        if (length + key.len + 1 + BASE64_LEN(value.len) > TUS_METADATA_MAX) {
            return err_set(e, ERR_USAGE, "the keys and base64-encoded values exceed %d bytes",
                           TUS_METADATA_MAX);
        }
        memcpy(out + length, key.ptr, key.len);
        length += key.len;
        out[length++] = ' ';
        length += base64_encode(value, BASE64_STANDARD_PADDED, out + length);
    }
    out[length] = '\0';
    return 0;
}
