/* inflate: zlib in pieces of 256 KiB into a buffer that never passes its bound.
 *
 * Answers only: every malformed body is the client's. */
#include "events/engine/inflate.h"

#include "base/ensure.h"
#include "os/decompressor.h"

#define PIECE (256u << 10)

int inflate_gzip(struct slice in, size_t bytes_max, struct buf *out)
{
    struct decompressor d = {.format = COMPRESSION_GZIP, .in_stream = true};
    int r = 0;

    ensure(in.len <= UINT32_MAX);
    while (r == 0 && (in.len != 0 || d.in_stream) && out->len <= bytes_max) {
        size_t end = out->len + PIECE;

        r = buf_reserve(out, PIECE)
                ? decompressor_step(&d, &in, (unsigned char *)out->ptr, &out->len, end, NULL)
                : ERR_NO_MEMORY;
        if (r == 0 && d.in_stream && in.len == 0 && out->len < end) {
            r = ERR_INVALID_ENCODING; /* truncated */
        }
    }
    decompressor_free(&d);
    return r == 0 && out->len > bytes_max ? ERR_BODY_TOO_LARGE : r;
}
