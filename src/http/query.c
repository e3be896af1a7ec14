/* query: form-encoded pairs of a query string, decoded strictly.
 *
 * `+` is a space, `%XX` a byte. What a door could misread is refused: a `%` without two hexadecimal
 * digits, text that is not UTF-8 (overlong forms and surrogates included). A NUL is a character
 * like any other: a record key may hold one. Everything here is an answer to a client. */
#include "base/text.h"
#include "http/http.h"
#include "json/write.h"

static int decode(struct arena *a, struct slice from, struct slice *to)
{
    char *p = arena_alloc(a, from.len + 1);
    size_t n = 0;

    if (p == NULL) {
        return ERR_NO_MEMORY;
    }
    if (!text_percent_decode(from, p, &n) || !utf8_valid(slice_of(p, n), NULL)) {
        return ERR_INVALID_REQUEST;
    }
    p[n] = '\0';
    *to = slice_of(p, n);
    return 0;
}

/* After an error, the broken pair is consumed, and *name is set if only the value is broken. */
int http_next_pair(struct http_pairs *p, struct arena *a, struct slice *name, struct slice *value)
{
    struct slice raw_name, raw_value;

    if (!text_take_pair(&p->rest, &raw_name, &raw_value)) {
        return 0;
    }
    int got = decode(a, raw_name, name);
    if (got != 0) {
        return got;
    }
    got = decode(a, raw_value, value);
    return got != 0 ? got : 1;
}
