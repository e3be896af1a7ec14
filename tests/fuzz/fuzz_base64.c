/* Base64 on any input: encoding agrees with OpenSSL and round-trips, both decoding functions agree,
 * and the strictest mode accepts only the text that the encoder writes. */
#include <openssl/evp.h>

#include "base/base64.h"
#include "base/ensure.h"

#define INPUT_MAX 512

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void check_encode(struct slice input, unsigned flags)
{
    char text[BASE64_LEN(INPUT_MAX)];
    char bytes[INPUT_MAX];
    size_t len = 0;
    struct slice encoded = slice_of(text, base64_encode(input, flags, text));
    bool ok = base64_decode(encoded, flags | BASE64_ZERO_BITS, bytes, input.len, &len);

    ensure(ok && slice_eq(slice_of(bytes, len), input));
    if (flags == BASE64_STANDARD_PADDED) {
        unsigned char expected[sizeof text + 1];
        (void)EVP_EncodeBlock(expected, (const unsigned char *)input.ptr, (int)input.len);
        ensure(slice_eq(encoded, slice_cstr((const char *)expected)));
    }
}

static void check_decode(struct slice input, unsigned flags)
{
    char bytes[INPUT_MAX];
    size_t len = 0;
    struct buf out = {0};
    bool ok = base64_decode(input, flags, bytes, sizeof bytes, &len);
    bool appended = base64_put_decoded(&out, input, flags);

    ensure(ok == appended && slice_eq(buf_slice(&out), slice_of(bytes, len)));
    if (ok && flags == (BASE64_STANDARD_PADDED | BASE64_ZERO_BITS)) {
        buf_clear(&out);
        base64_put(&out, slice_of(bytes, len), flags);
        ensure(slice_eq(buf_slice(&out), input));
    }
    buf_free(&out);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct slice input = slice_of((const char *)data, size < INPUT_MAX ? size : INPUT_MAX);

    check_encode(input, BASE64_STANDARD_PADDED);
    check_encode(input, BASE64_URL);
    for (unsigned flags = 0; flags < BASE64_LOOSE_END * 2; flags++) {
        check_decode(input, flags);
    }
    return 0;
}
