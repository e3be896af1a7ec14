/* Base64 encoding and decoding. Text is validated in full before any output is written. */
#include "base/base64.h"

#include "base/ensure.h"

#define ALPHANUMERIC "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789"

size_t base64_encode(struct slice bytes, unsigned flags, char *out)
{
    unsigned alphabet = flags & BASE64_ANY_ALPHABET;
    const char *digits = alphabet == BASE64_URL ? ALPHANUMERIC "-_" : ALPHANUMERIC "+/";
    size_t len = 0;

    ensure(alphabet == BASE64_STANDARD || alphabet == BASE64_URL);
    for (size_t i = 0; i < bytes.len; i += 3) {
        size_t left = bytes.len - i;
        uint32_t group = 0;
        for (size_t k = 0; k < 3; k++) {
            group = group << 8 | (k < left ? (unsigned char)bytes.ptr[i + k] : 0U);
        }
        for (size_t k = 0; k < 4; k++) {
            if (k <= left) {
                out[len++] = digits[group >> (18 - 6 * k) & 63];
            } else if ((flags & BASE64_PADDED) != 0) {
                out[len++] = '=';
            }
        }
    }
    return len;
}

void base64_put(struct buf *out, struct slice bytes, unsigned flags)
{
    size_t len = (flags & BASE64_PADDED) != 0 ? BASE64_LEN(bytes.len) : (bytes.len * 4 + 2) / 3;

    if (len != 0 && buf_reserve(out, len)) {
        out->len += base64_encode(bytes, flags, out->ptr + out->len);
    }
}

static size_t digit_count(struct slice text)
{
    while (text.len > 0 && text.ptr[text.len - 1] == '=') {
        text.len--;
    }
    return text.len;
}

static size_t decoded_len(struct slice text)
{
    return digit_count(text) * 3 / 4;
}

bool base64_valid(struct slice text, unsigned flags)
{
    size_t digits = digit_count(text);
    bool padded = digits != text.len || (flags & BASE64_PADDED) != 0;
    int last = 0;

    if ((flags & BASE64_LOOSE_END) == 0 &&
        (digits % 4 == 1 || (padded && text.len != (digits + 3) / 4 * 4))) {
        return false;
    }
    for (size_t i = 0; i < digits; i++) {
        last = base64_digit(text.ptr[i], flags);
        if (last < 0) {
            return false;
        }
    }
    int unused_bits = last & ((1 << (digits * 6 % 8)) - 1);
    return (flags & BASE64_ZERO_BITS) == 0 || unused_bits == 0;
}

/* Each byte of valid text spans two adjacent digits. */
static void decode_valid(const char *text, char *out, size_t len)
{
    for (size_t i = 0; i < len; i++) {
        const char *pair = text + i + i / 3;
        unsigned bits = (unsigned)base64_digit(pair[0], BASE64_ANY_ALPHABET) << 6 |
                        (unsigned)base64_digit(pair[1], BASE64_ANY_ALPHABET);
        out[i] = (char)(bits >> (4 - i % 3 * 2) & 0xff);
    }
}

bool base64_decode(struct slice text, unsigned flags, char *out, size_t cap, size_t *len)
{
    bool ok = decoded_len(text) <= cap && base64_valid(text, flags);

    *len = ok ? decoded_len(text) : 0;
    decode_valid(text.ptr, out, *len);
    return ok;
}

bool base64_put_decoded(struct buf *out, struct slice text, unsigned flags)
{
    size_t len = decoded_len(text);

    if (!base64_valid(text, flags)) {
        return false;
    }
    if (len != 0 && buf_reserve(out, len)) {
        decode_valid(text.ptr, out->ptr + out->len, len);
        out->len += len;
    }
    return !out->failed;
}
