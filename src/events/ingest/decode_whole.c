/* Inflates the usual gzip body with libdeflate, which takes a fraction of zlib's time.
 *
 * It takes one member with a plain header, because libdeflate skips a header's checksum. libdeflate
 * reads a few malformed Huffman codes that zlib refuses, but the output must still match the
 * trailer's CRC-32 and length. Every refusal comes from zlib, which says where the damage is. */
#include <endian.h>
#include <libdeflate.h>

#include "events/ingest/decode_internal.h"

#define HEADER_BYTES  10
#define TRAILER_BYTES 8
/* The output is allocated on the trailer's word, so only a plausible length is trusted. */
#define CLAIMED_RATIO_MAX 32

size_t decode_claimed_bytes(struct slice in)
{
    uint32_t claimed = 0;

    if (decode_is_gzip(in) && in.len >= HEADER_BYTES + TRAILER_BYTES) {
        memcpy(&claimed, in.ptr + in.len - sizeof claimed, sizeof claimed);
    }
    return le32toh(claimed);
}

int decode_gzip_whole(struct slice in, uint64_t bytes_max, struct buf *out, struct err *e)
{
    size_t claimed = decode_claimed_bytes(in), used = 0;

    if (claimed == 0 || claimed > bytes_max || claimed / CLAIMED_RATIO_MAX > in.len ||
        in.ptr[3] != 0 /* the flags */) {
        return DECODE_DECLINED;
    }
    out->limit = claimed;
    struct libdeflate_decompressor *d =
        buf_reserve(out, claimed) ? libdeflate_alloc_decompressor() : NULL;
    if (d == NULL) {
        return err_set(e, ERR_NO_MEMORY, "gzip: not enough memory to decompress");
    }
    enum libdeflate_result result =
        libdeflate_gzip_decompress_ex(d, in.ptr, in.len, out->ptr, claimed, &used, NULL);
    libdeflate_free_decompressor(d);
    if (result != LIBDEFLATE_SUCCESS || used != in.len) {
        buf_free(out);
        return DECODE_DECLINED;
    }
    out->len = claimed;
    return 0;
}
