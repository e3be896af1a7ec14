/* decode_gzip: gzip (RFC 1952), zlib (RFC 1950) and raw deflate (RFC 1951) with bounded output.
 *
 * What counts as whole: one or more gzip members, each with its right CRC-32 and length (RFC 1952
 * section 2.2: members concatenate), then nothing, or zero bytes (padding, as gzip(1) takes it).
 * Anything else behind the last member is refused: it could be a member that lost its beginning,
 * and taking the rest for everything would lose events.
 *
 * Bombs (case C41): the output is never larger than
 *     min(bytes_max, max(RATIO_FREE_BYTES, RATIO_MAX * length of the input)),
 * and the buffer grows in steps with what is there, so a small body costs little memory whatever it
 * claims. deflate can reach 1032 to 1; batches of SDK events, where each has a UUID of its own,
 * stay below 100 to 1. Memory besides the output: zlib's state and window, about 40 KiB.
 *
 * Answers: ERR_INVALID_ENCODING (400), ERR_BODY_TOO_LARGE (413), ERR_NO_MEMORY. Nothing here stops
 * the server or aborts on input. */
#define ZLIB_CONST
#include <zlib.h>

#include "base/ensure.h"
#include "events/ingest/decode_internal.h"

#define RATIO_FREE_BYTES (UINT64_C(4) << 20)
#define RATIO_MAX        400
#define STEP_BYTES       ((size_t)16 << 10) /* the output grows by at least this */
#define INPUT_STEP_MAX   ((size_t)1 << 30)  /* zlib counts in unsigned int */

/* The values are the window bits by which inflateInit2 knows the header and trailer to check. */
enum wrapper { WRAPPER_NONE = -MAX_WBITS, WRAPPER_ZLIB = MAX_WBITS, WRAPPER_GZIP = MAX_WBITS + 16 };

struct inflater {
    z_stream z;
    const char *stage; /* the format, for messages */
    struct slice in;
    size_t at; /* next byte of in */
    struct buf *out;
    uint64_t bytes_max; /* as configured, for the message */
    uint64_t limit;     /* what is enforced */
};

bool decode_is_gzip(struct slice in)
{
    return slice_starts(in, SLICE("\x1f\x8b\x08"));
}

bool decode_is_latin1_gzip(struct slice in)
{
    return slice_starts(in, SLICE("\x1f\xc2\x8b\x08"));
}

static size_t left(const struct inflater *f)
{
    return f->in.len - f->at;
}

static int too_large(const struct inflater *f, struct err *e)
{
    if (f->limit == f->bytes_max) {
        return err_set(e, ERR_BODY_TOO_LARGE,
                       "%s: the body is larger than %llu bytes when it is decompressed", f->stage,
                       (unsigned long long)f->limit);
    }
    return err_set(e, ERR_BODY_TOO_LARGE,
                   "%s: %zu bytes decompress to more than %llu, over %d times as much", f->stage,
                   f->in.len, (unsigned long long)f->limit, RATIO_MAX);
}

static void set_bounds(struct inflater *f, const char *stage, struct slice in, uint64_t bytes_max,
                       struct buf *out)
{
    ensure(out->len == 0);
    uint64_t ratio = in.len > UINT64_MAX / RATIO_MAX ? UINT64_MAX : in.len * RATIO_MAX;
    uint64_t bound = ratio > RATIO_FREE_BYTES ? ratio : RATIO_FREE_BYTES;
    *f = (struct inflater){
        .stage = stage,
        .in = in,
        .out = out,
        .bytes_max = bytes_max,
        .limit = bytes_max < bound ? bytes_max : bound,
    };
    static_assert(SIZE_MAX >= UINT64_MAX, "a limit is a size");
    out->limit = f->limit;
}

static int start(struct inflater *f, enum wrapper wrapper, struct slice in, uint64_t bytes_max,
                 struct buf *out, struct err *e)
{
    const char *stage = wrapper == WRAPPER_GZIP ? "gzip" : "deflate";
    set_bounds(f, stage, in, bytes_max, out);
    int r = inflateInit2(&f->z, wrapper);
    ensure(r == Z_OK || r == Z_MEM_ERROR);
    return r == Z_OK ? 0 : err_set(e, ERR_NO_MEMORY, "%s: not enough memory to decompress", stage);
}

/* Room for the next piece of output. At the limit it is one byte outside of the buffer: what lands
 * there is too much. */
static int make_room(struct inflater *f, unsigned char *spill, struct err *e)
{
    uint64_t room = f->limit - f->out->len;
    if (room == 0) {
        f->z.next_out = spill;
        f->z.avail_out = 1;
        return 0;
    }
    size_t step = room < STEP_BYTES ? (size_t)room : STEP_BYTES;
    if (!buf_reserve(f->out, step)) {
        return err_set(e, ERR_NO_MEMORY, "%s: out of memory for the decompressed body", f->stage);
    }
    size_t free_bytes = f->out->cap - f->out->len;
    free_bytes = free_bytes > room ? (size_t)room : free_bytes;
    free_bytes = free_bytes > INPUT_STEP_MAX ? INPUT_STEP_MAX : free_bytes;
    f->z.next_out = (unsigned char *)f->out->ptr + f->out->len;
    f->z.avail_out = (uInt)free_bytes;
    return 0;
}

/* What inflate's answer means when it is no progress. */
static int inflate_failed(const struct inflater *f, int r, struct err *e)
{
    if (r == Z_MEM_ERROR) {
        return err_set(e, ERR_NO_MEMORY, "%s: not enough memory to decompress", f->stage);
    }
    if (r == Z_DATA_ERROR) {
        return err_set_at(e, ERR_INVALID_ENCODING, f->at, "%s: %s at byte %zu", f->stage,
                          f->z.msg != NULL ? f->z.msg : "corrupt data", f->at);
    }
    /* No input is left, and room there was: Z_OK always means progress. */
    ensure(r == Z_BUF_ERROR);
    return err_set_at(e, ERR_INVALID_ENCODING, f->in.len,
                      "%s: the stream ends at byte %zu and is incomplete", f->stage, f->in.len);
}

/* From f->at to the end of the stream, with its header and trailer. */
static int inflate_blocks(struct inflater *f, struct err *e)
{
    unsigned char spill;
    int r = Z_OK;
    while (r != Z_STREAM_END) {
        int code = make_room(f, &spill, e);
        if (code != 0) {
            return code;
        }
        size_t give = left(f) < INPUT_STEP_MAX ? left(f) : INPUT_STEP_MAX;
        uInt room = f->z.avail_out;
        f->z.next_in = (const Bytef *)f->in.ptr + f->at;
        f->z.avail_in = (uInt)give;
        r = inflate(&f->z, Z_NO_FLUSH);
        size_t taken = give - f->z.avail_in;
        size_t made = room - f->z.avail_out;
        f->at += taken;
        if (made > 0 && f->out->len == f->limit) {
            return too_large(f, e);
        }
        f->out->len += made;
        if (r != Z_STREAM_END && r != Z_OK) {
            return inflate_failed(f, r, e);
        }
    }
    return 0;
}

/* ---- gzip ---- */

static int read_member(struct inflater *f, struct err *e)
{
    struct slice rest = slice_from(f->in, f->at);
    bool cut = slice_starts(SLICE("\x1f\x8b\x08"), rest);
    if (!decode_is_gzip(rest) && !cut) {
        return err_set_at(e, ERR_INVALID_ENCODING, f->at, "gzip: %s at byte %zu",
                          f->at == 0 ? "there is no gzip header" : "unexpected trailing data",
                          f->at);
    }
    return inflate_blocks(f, e);
}

static bool only_zeros(struct slice s)
{
    for (size_t i = 0; i < s.len; i++) {
        if (s.ptr[i] != 0) {
            return false;
        }
    }
    return true;
}

int decode_gzip(struct slice in, uint64_t bytes_max, struct buf *out, struct err *e)
{
    struct inflater f;
    int r = start(&f, WRAPPER_GZIP, in, bytes_max, out, e);
    if (r != 0) {
        return r;
    }
    r = read_member(&f, e);
    while (r == 0 && !only_zeros(slice_from(f.in, f.at))) {
        int again = inflateReset(&f.z);
        ensure(again == Z_OK);
        r = read_member(&f, e);
    }
    (void)inflateEnd(&f.z);
    return r;
}

/* ---- deflate ---- */

static int end_here(const struct inflater *f, struct err *e)
{
    if (left(f) == 0) {
        return 0;
    }
    return err_set_at(e, ERR_INVALID_ENCODING, f->at, "deflate: the stream ends before byte %zu",
                      f->at);
}

static int inflate_stream(struct slice in, enum wrapper wrapper, uint64_t bytes_max,
                          struct buf *out, struct err *e)
{
    struct inflater f;
    int r = start(&f, wrapper, in, bytes_max, out, e);
    if (r != 0) {
        return r;
    }
    r = inflate_blocks(&f, e);
    if (r == 0) {
        r = end_here(&f, e);
    }
    (void)inflateEnd(&f.z);
    return r;
}

/* A zlib header without a preset dictionary (RFC 1950 section 2.2). */
static bool is_zlib(struct slice in)
{
    if (in.len < 2) {
        return false;
    }
    unsigned cmf = (unsigned char)in.ptr[0];
    unsigned flg = (unsigned char)in.ptr[1];
    return (cmf & 0x0f) == 8 && cmf >> 4 <= 7 && (cmf << 8 | flg) % 31 == 0 && (flg & 0x20) == 0;
}

/* Raw data can look like a zlib header (1 in 500 or so): when it then makes no sense, it is tried
 * as raw, and the first refusal is what is said. */
int decode_deflate(struct slice in, uint64_t bytes_max, struct buf *out, struct err *e)
{
    if (!is_zlib(in)) {
        return inflate_stream(in, WRAPPER_NONE, bytes_max, out, e);
    }
    int r = inflate_stream(in, WRAPPER_ZLIB, bytes_max, out, e);
    if (r != ERR_INVALID_ENCODING) {
        return r;
    }
    buf_clear(out);
    return inflate_stream(in, WRAPPER_NONE, bytes_max, out, NULL) == 0 ? 0 : r;
}

/* ---- zstd and Brotli ---- */

static int stream_step(struct inflater *f, struct decompressor *d, struct slice *rest,
                       struct err *e)
{
    unsigned char piece[STEP_BYTES];
    size_t len = 0;
    int r = decompressor_step(d, rest, piece, &len, sizeof piece, e);
    if (r != 0) {
        return r;
    }
    if (len > f->limit - f->out->len) {
        return too_large(f, e);
    }
    if (d->in_stream && rest->len == 0 && len == 0) {
        return inflate_failed(f, Z_BUF_ERROR, e);
    }
    if (!d->in_stream && rest->len > 0 && d->format == COMPRESSION_BROTLI) {
        return err_set(e, ERR_INVALID_ENCODING, "Brotli: unexpected trailing data");
    }
    buf_put(f->out, piece, len);
    return f->out->failed ? inflate_failed(f, Z_MEM_ERROR, e) : 0;
}

int decode_stream(enum compression format, struct slice in, uint64_t bytes_max, struct buf *out,
                  struct err *e)
{
    struct decompressor d = {.format = format};
    struct inflater f;
    int r = 0;
    set_bounds(&f, decompressor_name(&d), in, bytes_max, out);
    while (r == 0 && (in.len > 0 || d.in_stream)) {
        r = stream_step(&f, &d, &in, e);
    }
    decompressor_free(&d);
    return r;
}

/* ---- gzip-js ---- */

int decode_latin1(struct slice in, struct buf *out, struct err *e)
{
    if (!buf_reserve(out, in.len)) {
        return err_set(e, ERR_NO_MEMORY, "gzip-js: out of memory for the body");
    }
    const unsigned char *p = (const unsigned char *)in.ptr;
    for (size_t i = 0; i < in.len; i++) {
        unsigned c = p[i];
        if (c >= 0x80) {
            /* C2 and C3 lead the code points 80 to FF; every other lead is beyond them. */
            if ((c != 0xc2 && c != 0xc3) || i + 1 == in.len || (p[i + 1] & 0xc0) != 0x80) {
                return err_set_at(e, ERR_INVALID_ENCODING, i,
                                  "gzip-js: byte %zu is not a Latin-1 character in UTF-8", i);
            }
            c = (c & 3) << 6 | (p[i + 1] & 0x3fu);
            i++;
        }
        out->ptr[out->len] = (char)c;
        out->len++;
    }
    return 0;
}
