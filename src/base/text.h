/* text: small parsers of names, numbers, lists and query strings. None depends on the locale. */
#ifndef BASE_TEXT_H
#define BASE_TEXT_H

#include <stdint.h>
#include <stdlib.h>

#include "base/slice.h"

/* True for ASCII letters and digits, and for the characters of `others`. */
static inline bool ascii_alnum_or(char c, const char *others)
{
    return (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z') || (c >= '0' && c <= '9') ||
           (c != '\0' && strchr(others, c) != NULL);
}

/* True if the text has 1 to bytes_max such characters, and no others. */
static inline bool text_is_name(struct slice text, size_t bytes_max, const char *others)
{
    size_t i = 0;

    while (i < text.len && ascii_alnum_or(text.ptr[i], others)) {
        i++;
    }
    return i == text.len && i != 0 && i <= bytes_max;
}

/* Removes up to digits_max decimal digits from the start of *rest, and stores their value. Stops
 * before a digit that would overflow. False, with the value 0, if there are none. */
static inline bool text_take_number(struct slice *rest, size_t digits_max, uint64_t *out)
{
    uint64_t value = 0;
    size_t i = 0;

    for (; i < rest->len && i < digits_max; i++) {
        unsigned digit = (unsigned)(rest->ptr[i] - '0');

        if (digit > 9 || value > (UINT64_MAX - digit) / 10) {
            break;
        }
        value = value * 10 + digit;
    }
    *rest = slice_from(*rest, i);
    *out = value;
    return i != 0;
}

/* False, with *out unchanged, unless the whole text is such a number. */
static inline bool text_number(struct slice text, size_t digits_max, uint64_t *out)
{
    uint64_t value;

    if (!text_take_number(&text, digits_max, &value) || text.len != 0) {
        return false;
    }
    *out = value;
    return true;
}

/* Returns the text before the first separator, or all of it, and removes both from *rest. */
static inline struct slice text_take_until(struct slice *rest, char separator)
{
    const char *end = rest->len != 0 ? memchr(rest->ptr, separator, rest->len) : NULL;
    struct slice item = end != NULL ? slice_of(rest->ptr, (size_t)(end - rest->ptr)) : *rest;

    *rest = slice_from(*rest, item.len + 1);
    return item;
}

/* Removes the next pair from a query string or form, and decodes nothing. Skips empty pairs.
 * Without an '=', value->ptr is NULL. False at the end. */
static inline bool text_take_pair(struct slice *rest, struct slice *name, struct slice *value)
{
    while (rest->len != 0) {
        struct slice pair = text_take_until(rest, '&');

        if (pair.len != 0) {
            *value = pair;
            *name = text_take_until(value, '=');
            *value = name->len < pair.len ? *value : (struct slice){0};
            return true;
        }
    }
    return false;
}

/* Decodes a name or value of a form into `out`, which has room for text.len bytes: '+' is a space
 * and %XX a byte. A broken escape stays as it is, as in browsers, and makes the result false. */
static inline bool text_percent_decode(struct slice text, char *out, size_t *out_len)
{
    bool valid = true;
    size_t len = 0;

    for (size_t i = 0; i < text.len; i++) {
        char c = text.ptr[i];

        if (c == '+') {
            c = ' ';
        } else if (c == '%') {
            int high = text.len - i >= 3 ? hex_digit(text.ptr[i + 1]) : -1;
            int low = high >= 0 ? hex_digit(text.ptr[i + 2]) : -1;

            if (low >= 0) {
                c = (char)(high << 4 | low);
                i += 2;
            } else {
                valid = false;
            }
        }
        out[len++] = c;
    }
    *out_len = len;
    return valid;
}

/* The HOST[:PORT] of a URL as it is written, or empty. The rest of the URL follows it in memory.
 * For text that is signed or compared byte for byte; net/transfer.h validates and normalizes. */
static inline struct slice text_url_authority(const char *url)
{
    const char *separator = strstr(url, "://");
    const char *host = separator != NULL ? separator + 3 : url + strlen(url);

    return slice_of(host, strcspn(host, "/?#"));
}

static inline bool utf8_is_continuation(char c)
{
    return ((unsigned char)c & 0xc0) == 0x80;
}

/* The number of characters in UTF-8 text. */
static inline size_t text_count_chars(struct slice text)
{
    size_t chars = 0;

    for (size_t i = 0; i < text.len; i++) {
        chars += utf8_is_continuation(text.ptr[i]) ? 0 : 1;
    }
    return chars;
}

/* Shortens UTF-8 text to at most chars_max characters. */
static inline struct slice text_shorten_chars(struct slice text, size_t chars_max)
{
    size_t chars = 0;

    if (text.len <= chars_max) {
        return text;
    }
    for (size_t i = 0; i < text.len; i++) {
        if (!utf8_is_continuation(text.ptr[i]) && chars++ == chars_max) {
            return slice_of(text.ptr, i);
        }
    }
    return text;
}

/* Shortens UTF-8 text to at most bytes_max, without splitting a character. */
static inline struct slice text_shorten(struct slice text, size_t bytes_max)
{
    if (text.len <= bytes_max) {
        return text;
    }
    while (bytes_max > 0 && utf8_is_continuation(text.ptr[bytes_max])) {
        bytes_max--;
    }
    return slice_of(text.ptr, bytes_max);
}

/* A NUL-terminated copy that the caller frees, or NULL without memory. ASan's strict string check
 * lets strndup copy only text that is already terminated. */
static inline char *text_duplicate(struct slice text)
{
    char *copy = calloc(1, text.len + 1);

    if (copy != NULL && text.len != 0) {
        memcpy(copy, text.ptr, text.len);
    }
    return copy;
}

static inline bool text_has(struct slice text, const char *part)
{
    return text.len != 0 && memmem(text.ptr, text.len, part, strlen(part)) != NULL;
}

#endif
