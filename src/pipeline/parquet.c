/* A file ends with its metadata, the metadata's length and "PAR1". The metadata is a struct in
 * Thrift's compact encoding, whose third field is the row count. */
#include "pipeline/parquet.h"

#define MAGIC           SLICE("PAR1")
#define TRAILER_BYTES   8
#define DEPTH_MAX       16
#define ROW_COUNT_FIELD 3

/* Parquet's metadata has no maps. */
enum type { STOP, YES, NO, BYTE, I16, I32, I64, DOUBLE, BINARY, LIST, SET, MAP, STRUCT };

struct reader {
    struct slice rest;
    bool bad;
    unsigned depth;
    struct level {
        unsigned element; /* the type of a list's elements; STOP in a struct */
        uint64_t number;  /* the elements left, or the latest field id */
    } levels[DEPTH_MAX];
};

static void skip(struct reader *r, uint64_t count)
{
    r->bad = r->bad || count > r->rest.len;
    r->rest = slice_from(r->rest, count);
}

static unsigned read_byte(struct reader *r)
{
    unsigned byte = r->rest.len > 0 ? (unsigned char)r->rest.ptr[0] : 0;

    skip(r, 1);
    return byte;
}

static uint64_t read_varint(struct reader *r)
{
    uint64_t value = 0;

    for (unsigned shift = 0; shift < 64; shift += 7) {
        unsigned byte = read_byte(r);
        value |= (uint64_t)(byte & 0x7f) << shift;
        if (byte < 0x80) {
            return value;
        }
    }
    r->bad = true;
    return 0;
}

/* The type of the next value in the innermost container, or STOP at its end. */
static unsigned next_type(struct reader *r)
{
    struct level *level = &r->levels[r->depth - 1];

    if (level->element != STOP) {
        return level->number-- > 0 ? level->element : STOP;
    }
    unsigned header = read_byte(r);
    if (header != STOP) {
        level->number = header >> 4 != 0 ? level->number + (header >> 4) : read_varint(r) / 2;
    }
    return header & 15;
}

static void enter(struct reader *r, unsigned type)
{
    struct level level = {0};

    if (type != STRUCT) {
        unsigned header = read_byte(r);
        level.element = (header & 15) < BYTE ? BYTE : header & 15; /* booleans take a byte here */
        level.number = header >> 4 == 15 ? read_varint(r) : header >> 4;
    }
    r->bad = r->bad || r->depth == DEPTH_MAX;
    if (!r->bad) {
        r->levels[r->depth++] = level;
    }
}

static int64_t read_metadata(struct slice metadata)
{
    struct reader r = {.rest = metadata, .depth = 1};
    uint64_t zigzag = 1; /* an odd value stands for a negative one */

    while (r.depth > 0 && !r.bad) {
        unsigned type = next_type(&r);
        if (type == STOP) {
            r.depth--;
        } else if (type == I16 || type == I32 || type == I64) {
            uint64_t value = read_varint(&r);
            zigzag = r.depth == 1 && r.levels[0].number == ROW_COUNT_FIELD ? value : zigzag;
        } else if (type == BYTE || type == DOUBLE) {
            skip(&r, type == BYTE ? 1 : 8);
        } else if (type == BINARY) {
            skip(&r, read_varint(&r));
        } else if (type == LIST || type == SET || type == STRUCT) {
            enter(&r, type);
        } else if (type != YES && type != NO) {
            r.bad = true;
        }
    }
    return r.bad || zigzag % 2 != 0 ? -1 : (int64_t)(zigzag / 2);
}

int64_t parquet_row_count(struct slice file)
{
    if (file.len < MAGIC.len + TRAILER_BYTES || !slice_starts(file, MAGIC) ||
        !slice_eq(slice_from(file, file.len - MAGIC.len), MAGIC)) {
        return -1;
    }
    size_t end = file.len - TRAILER_BYTES, length = 0;
    for (size_t i = 0; i < 4; i++) {
        length |= (size_t)(unsigned char)file.ptr[end + i] << (8 * i);
    }
    return length > end - MAGIC.len ? -1 : read_metadata(slice_of(file.ptr + end - length, length));
}
