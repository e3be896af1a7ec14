/* Base64 (RFC 4648) in the standard and URL alphabets. Whitespace is never accepted; SDK request
 * bodies have their own lenient decoder in events/ingest/decode_base64.c. */
#ifndef BASE_BASE64_H
#define BASE_BASE64_H

#include "base/buf.h"

/* Encoding takes exactly one alphabet; decoding takes one or both. By default, encoding writes no
 * padding, and decoding accepts correct padding or none. */
enum base64_flag {
    BASE64_STANDARD = 1 << 0,  /* '+' and '/' */
    BASE64_URL = 1 << 1,       /* '-' and '_' */
    BASE64_PADDED = 1 << 2,    /* write padding, or require it */
    BASE64_ZERO_BITS = 1 << 3, /* decoding: the unused bits of the last digit must be zero */
    BASE64_LOOSE_END = 1 << 4, /* decoding: ignore any number of '=' and a leftover last digit */
};

#define BASE64_STANDARD_PADDED (BASE64_STANDARD | BASE64_PADDED)
#define BASE64_ANY_ALPHABET    (BASE64_STANDARD | BASE64_URL)

/* The most characters that n bytes encode to. */
#define BASE64_LEN(n) (((n) + 2) / 3 * 4)

/* Writes at most BASE64_LEN(bytes.len) characters, without a NUL, and returns their number. */
size_t base64_encode(struct slice bytes, unsigned flags, char *out);
/* Appends the encoded bytes. */
void base64_put(struct buf *out, struct slice bytes, unsigned flags);

static inline int base64_digit(char c, unsigned flags)
{
    if (c >= 'A' && c <= 'Z') {
        return c - 'A';
    }
    if (c >= 'a' && c <= 'z') {
        return c - 'a' + 26;
    }
    if (c >= '0' && c <= '9') {
        return c - '0' + 52;
    }
    if ((flags & BASE64_STANDARD) != 0 && (c == '+' || c == '/')) {
        return c == '+' ? 62 : 63;
    }
    if ((flags & BASE64_URL) != 0 && (c == '-' || c == '_')) {
        return c == '-' ? 62 : 63;
    }
    return -1;
}

bool base64_valid(struct slice text, unsigned flags);
/* False, with nothing written and *len 0, if the text is invalid or holds more than cap bytes. */
bool base64_decode(struct slice text, unsigned flags, char *out, size_t cap, size_t *len);
/* Appends the decoded bytes. False, with nothing appended, if the text is invalid or out fails. */
bool base64_put_decoded(struct buf *out, struct slice text, unsigned flags);

#endif
