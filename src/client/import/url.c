/* Umami and Amplitude pass URLs through JavaScript's decodeURI, which this file reverses. */
#include "client/import/url.h"

#include "base/text.h"
#include "client/import/convert.h"

static bool needs_encoding(struct slice rest, bool in_path)
{
    unsigned char c = (unsigned char)rest.ptr[0];

    if (c == '%') {
        return rest.len < 3 || hex_digit(rest.ptr[1]) < 0 || hex_digit(rest.ptr[2]) < 0;
    }
    return c <= ' ' || c >= 0x7f || c == '"' || c == '<' || c == '>' || c == '\\' ||
           (in_path && (c == '`' || c == '{' || c == '}' || c == '^'));
}

void import_url_put(struct buf *out, const char *name, struct slice url)
{
    static const char digits[] = "0123456789ABCDEF";
    struct buf plain = {0};
    bool in_path = true;

    if (url.len == 0) {
        return;
    }
    if (memchr(url.ptr, '\\', url.len) != NULL) {
        json_unescape(url, &plain);
        url = buf_slice(&plain);
    }
    jw_raw(out, name, SLICE("\""));
    for (size_t i = 0; i < url.len; i++) {
        unsigned char c = (unsigned char)url.ptr[i];

        in_path = in_path && c != '?' && c != '#';
        if (needs_encoding(slice_from(url, i), in_path)) {
            const char encoded[] = {'%', digits[c >> 4], digits[c & 15]};

            buf_put(out, encoded, sizeof encoded);
        } else {
            buf_put_char(out, url.ptr[i]);
        }
    }
    buf_put_char(out, '"');
    out->failed |= plain.failed;
    out->no_memory |= plain.failed;
    buf_free(&plain);
}

struct slice import_url_path(struct slice url)
{
    struct slice before_fragment = text_take_until(&url, '#');
    struct slice rest = text_take_until(&before_fragment, '?');
    unsigned slashes = 0;

    for (size_t i = 0; i < rest.len; i++) {
        if (rest.ptr[i] == '/' && (i == 0 || ++slashes == 3)) {
            return slice_from(rest, i);
        }
    }
    return slashes == 2 ? SLICE("/") : SLICE("");
}

/* The separator before the name is not checked, because JSON may escape it. */
bool import_url_has_parameter(struct slice url, struct slice name)
{
    (void)text_take_until(&url, '?');
    return url.len > 0 && memmem(url.ptr, url.len, name.ptr, name.len) != NULL;
}
