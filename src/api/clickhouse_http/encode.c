/* At most two copies of the result exist at a time. */
#include "api/clickhouse_http/encode.h"

#include <endian.h>
#include <lz4.h>
#define ZLIB_CONST
#include <zlib.h>

#include "api/clickhouse_http/native.h"
#include "events/parts/city_hash.h"

#define PIECE_BYTES    (1u << 20)
#define CHECKSUM_BYTES 16u
#define HEADER_BYTES   9u
#define METHOD_LZ4     '\x82'

static struct slice take_piece(struct slice *rest)
{
    struct slice piece = slice_of(rest->ptr, rest->len < PIECE_BYTES ? rest->len : PIECE_BYTES);

    *rest = slice_from(*rest, piece.len);
    return piece;
}

/* A frame is a checksum of the rest, the method, the size without the checksum, the uncompressed
 * size and the compressed bytes. */
static void put_frames(struct buf *out, struct slice rest)
{
    while (rest.len != 0) {
        struct slice piece = take_piece(&rest);
        int bound = LZ4_compressBound((int)piece.len);

        if (!buf_reserve(out, CHECKSUM_BYTES + HEADER_BYTES + (size_t)bound)) {
            return;
        }
        char *frame = out->ptr + out->len, *header = frame + CHECKSUM_BYTES;
        uint32_t size = HEADER_BYTES + (uint32_t)LZ4_compress_default(
                                           piece.ptr, header + HEADER_BYTES, (int)piece.len, bound);
        const uint32_t sizes[] = {htole32(size), htole32((uint32_t)piece.len)};

        header[0] = METHOD_LZ4;
        memcpy(header + 1, sizes, sizeof sizes);
        struct city128 hash = city_hash128_unseeded(header, size);
        const uint64_t checksum[] = {htole64(hash.low), htole64(hash.high)};
        memcpy(frame, checksum, sizeof checksum);
        out->len += CHECKSUM_BYTES + size;
    }
}

static void put_gzip(struct buf *out, struct slice rest)
{
    z_stream z = {0};
    int r = deflateInit2(&z, Z_BEST_SPEED, Z_DEFLATED, 16 + MAX_WBITS, 8, Z_DEFAULT_STRATEGY);

    while (r == Z_OK && buf_reserve(out, PIECE_BYTES)) {
        if (z.avail_in == 0 && rest.len != 0) {
            struct slice piece = take_piece(&rest);

            z.next_in = (const Bytef *)piece.ptr;
            z.avail_in = (uInt)piece.len;
        }
        z.next_out = (Bytef *)out->ptr + out->len;
        z.avail_out = PIECE_BYTES;
        r = deflate(&z, rest.len == 0 ? Z_FINISH : Z_NO_FLUSH);
        out->len += PIECE_BYTES - z.avail_out;
    }
    out->failed = out->failed || r != Z_STREAM_END;
    (void)deflateEnd(&z);
}

static void move(struct buf *to, struct buf *from)
{
    buf_free(to);
    *to = *from;
    *from = (struct buf){0};
}

int encode_result(const struct encoding *encoding, struct buf *body, struct err *e)
{
    struct buf next = {0};
    int r = 0;

    /* clickhouse-connect asks for an earlier revision, and checks whether it got it. Without it,
     * it can read every type. */
    if (encoding->revision >= NATIVE_REVISION) {
        r = native_add_headers(&next, buf_slice(body), e);
        move(body, &next);
    }
    if (r == 0 && !body->failed && encoding->frames) {
        put_frames(&next, buf_slice(body));
        move(body, &next);
    }
    if (r == 0 && !body->failed && encoding->gzip) {
        put_gzip(&next, buf_slice(body));
        move(body, &next);
    }
    return r == 0 && body->failed ? err_set(e, ERR_NO_MEMORY, "out of memory for the response") : r;
}
