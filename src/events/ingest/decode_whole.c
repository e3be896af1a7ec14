/* Inflates the usual gzip body with libdeflate, which takes a fraction of zlib's time.
 *
 * Invariant: zlib would accept every body that is accepted here, with the same output. libdeflate
 * alone is more lenient. It skips the header's checksum, reads reserved symbols and unassigned
 * codes as if they were valid, and may ignore surplus code lengths. It therefore gets only a member
 * with a plain header and one dynamic block whose codes are complete, so that every sequence of
 * bits is a valid symbol. Browsers send exactly that. */
#include <endian.h>
#include <libdeflate.h>

#include "events/ingest/decode_internal.h"

#define HEADER_BYTES  10
#define TRAILER_BYTES 8
/* The output is allocated on the trailer's word, so only a plausible length is trusted. */
#define CLAIMED_RATIO_MAX 32

/* RFC 1951, section 3.2.7. The "length code" encodes the lengths of a block's two other codes. */
#define FINAL_DYNAMIC_BLOCK  5
#define LITERALS_MAX         286
#define DISTANCES_MAX        30
#define CODE_BITS_MAX        15
#define LENGTH_SYMBOLS       19
#define LENGTH_CODE_BITS_MAX 7
enum { REPEAT_PREVIOUS = 16, FEW_ZEROS, MANY_ZEROS };

struct bits {
    struct slice bytes;
    size_t position;
};

struct length_code {
    uint8_t bits[LENGTH_SYMBOLS];
    uint8_t symbol[1u << LENGTH_CODE_BITS_MAX]; /* by the next bits of the input */
};

/* Up to nine bits. Near the end, where no block header can be, they are zero. */
static unsigned peek(const struct bits *in, unsigned count)
{
    uint16_t word = 0;

    if (in->position / 8 + sizeof word <= in->bytes.len) {
        memcpy(&word, in->bytes.ptr + in->position / 8, sizeof word);
    }
    return (unsigned)le16toh(word) >> in->position % 8 & ((1u << count) - 1);
}

static unsigned take(struct bits *in, unsigned count)
{
    unsigned value = peek(in, count);

    in->position += count;
    return value;
}

/* Whether a Huffman code with these lengths gives a meaning to every sequence of bits. */
static bool is_complete(const uint8_t *lengths, unsigned count)
{
    unsigned used = 0;

    for (unsigned i = 0; i < count; i++) {
        used += lengths[i] == 0 ? 0 : 1u << (CODE_BITS_MAX - lengths[i]);
    }
    return used == 1u << CODE_BITS_MAX;
}

static void assign_codeword(struct length_code *code, uint8_t symbol, unsigned codeword)
{
    unsigned bits = code->bits[symbol], reversed = 0;

    for (unsigned i = 0; i < bits; i++) {
        reversed = reversed << 1 | (codeword >> i & 1);
    }
    for (unsigned i = reversed; i < sizeof code->symbol; i += 1u << bits) {
        code->symbol[i] = symbol;
    }
}

static bool read_length_code(struct bits *in, struct length_code *code)
{
    static const uint8_t order[LENGTH_SYMBOLS] = {16, 17, 18, 0, 8,  7, 9,  6, 10, 5,
                                                  11, 4,  12, 3, 13, 2, 14, 1, 15};
    unsigned given = 4 + take(in, 4), codeword = 0;

    for (unsigned i = 0; i < LENGTH_SYMBOLS; i++) {
        code->bits[order[i]] = (uint8_t)(i < given ? take(in, 3) : 0);
    }
    if (!is_complete(code->bits, LENGTH_SYMBOLS)) {
        return false;
    }
    for (unsigned bits = 1; bits <= LENGTH_CODE_BITS_MAX; bits++, codeword <<= 1) {
        for (uint8_t symbol = 0; symbol < LENGTH_SYMBOLS; symbol++) {
            if (code->bits[symbol] == bits) {
                assign_codeword(code, symbol, codeword++);
            }
        }
    }
    return true;
}

/* `lengths` starts as zeros. False unless the input has exactly `count` of them. */
static bool read_lengths(struct bits *in, const struct length_code *code, uint8_t *lengths,
                         unsigned count)
{
    unsigned at = 0;

    while (at < count) {
        uint8_t symbol = code->symbol[peek(in, LENGTH_CODE_BITS_MAX)];

        in->position += code->bits[symbol];
        if (symbol < REPEAT_PREVIOUS) {
            lengths[at++] = symbol;
        } else if (symbol == FEW_ZEROS) {
            at += 3 + take(in, 3);
        } else if (symbol == MANY_ZEROS) {
            at += 11 + take(in, 7);
        } else {
            unsigned repeats = 3 + take(in, 2);

            if (at == 0 || repeats > count - at) {
                return false;
            }
            memset(lengths + at, lengths[at - 1], repeats);
            at += repeats;
        }
    }
    return at == count;
}

static bool is_one_complete_block(struct slice deflated)
{
    struct bits in = {.bytes = deflated};
    struct length_code code = {0};
    uint8_t lengths[LITERALS_MAX + DISTANCES_MAX] = {0};
    unsigned type = take(&in, 3);
    unsigned literals = 257 + take(&in, 5);
    unsigned distances = 1 + take(&in, 5);

    return type == FINAL_DYNAMIC_BLOCK && literals <= LITERALS_MAX && distances <= DISTANCES_MAX &&
           read_length_code(&in, &code) &&
           read_lengths(&in, &code, lengths, literals + distances) &&
           is_complete(lengths, literals) && is_complete(lengths + literals, distances);
}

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
        in.ptr[3] != 0 /* the flags */ || !is_one_complete_block(slice_from(in, HEADER_BYTES))) {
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
