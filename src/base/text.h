/* text: the small parsers of names, numbers and lists. None depends on the locale. */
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

/* Shortens UTF-8 text to at most bytes_max, without splitting a character. */
static inline struct slice text_shorten(struct slice text, size_t bytes_max)
{
    if (text.len <= bytes_max) {
        return text;
    }
    while (bytes_max > 0 && ((unsigned char)text.ptr[bytes_max] & 0xc0) == 0x80) {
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
