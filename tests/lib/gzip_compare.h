/* Compares the two gzip decoders, for the unit test and the fuzz target. */
#ifndef TESTS_LIB_GZIP_COMPARE_H
#define TESTS_LIB_GZIP_COMPARE_H

#include <endian.h>
#include <libdeflate.h>

#include "base/ensure.h"
#include "events/ingest/decode_internal.h"

#define GZIP_COMPARE_BYTES 65536

enum gzip_outcome { GZIP_BY_LIBDEFLATE, GZIP_BY_ZLIB, GZIP_REFUSED, GZIP_OUTCOMES };

/* Aborts if the fast decoder accepts what zlib refuses or reads differently. */
static inline enum gzip_outcome gzip_compare(struct slice body, uint64_t bytes_max)
{
    struct buf fast = {0}, slow = {0};
    int whole = decode_gzip_whole(body, bytes_max, &fast, NULL);
    int r = decode_gzip(body, bytes_max, &slow, NULL);

    if (whole == 0) {
        ensure(r == 0);
        ensure(slice_eq(buf_slice(&fast), buf_slice(&slow)));
        ensure(fast.cap <= slow.cap);
    } else {
        ensure(whole == DECODE_DECLINED);
        ensure(fast.cap == 0);
    }
    buf_free(&fast);
    buf_free(&slow);
    if (whole == 0) {
        return GZIP_BY_LIBDEFLATE;
    }
    return r == 0 ? GZIP_BY_ZLIB : GZIP_REFUSED;
}

/* A wrong checksum would hide libdeflate's leniency. This gives a member with a plain header the
 * trailer that libdeflate expects, and returns false if libdeflate cannot read it. */
static inline bool gzip_fit_trailer(struct buf *body)
{
    static char text[GZIP_COMPARE_BYTES];
    struct libdeflate_decompressor *d = libdeflate_alloc_decompressor();
    size_t used = 0, made = 0;

    ensure(d != NULL);
    bool readable = body->len > 10 && libdeflate_deflate_decompress_ex(
                                          d, body->ptr + 10, body->len - 10, text, sizeof text,
                                          &used, &made) == LIBDEFLATE_SUCCESS;
    libdeflate_free_decompressor(d);
    if (readable) {
        uint32_t trailer[] = {htole32(libdeflate_crc32(0, text, made)), htole32((uint32_t)made)};

        body->len = 10 + used;
        buf_put(body, trailer, sizeof trailer);
    }
    return readable;
}

#endif
