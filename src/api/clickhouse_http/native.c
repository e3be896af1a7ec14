/* A block is the number of its columns and rows, then each column's name, type and values. Nothing
 * states a column's size, so finding the next one means walking the values by their type. */
#include "api/clickhouse_http/native.h"

#include <endian.h>

#include "base/text.h"

#define DEPTH_MAX 32u

/* Field 1, is_overflows, is false; field 2, bucket_num, is -1; 0 ends the fields. */
#define BLOCK_HEADER "\x01\x00\x02\xff\xff\xff\xff\x00"

struct reader {
    struct slice rest;
    bool failed;
};

/* Name(arguments) */
struct type {
    struct slice name, arguments;
};

static struct slice take(struct reader *r, uint64_t count, size_t width)
{
    r->failed = r->failed || width == 0 || count > r->rest.len / width;
    struct slice taken = slice_of(r->rest.ptr, r->failed ? 0 : count * width);

    r->rest = slice_from(r->rest, taken.len);
    return taken;
}

static uint64_t take_varint(struct reader *r)
{
    uint64_t value = 0;

    for (unsigned shift = 0; shift < 64; shift += 7) {
        struct slice taken = take(r, 1, 1);
        unsigned byte = r->failed ? 0 : (unsigned char)taken.ptr[0];

        value |= (uint64_t)(byte & 0x7f) << shift;
        if (byte < 0x80) {
            return value;
        }
    }
    r->failed = true;
    return 0;
}

/* Takes `count` 64-bit numbers and returns the last. */
static uint64_t take_numbers(struct reader *r, uint64_t count)
{
    uint64_t value = 0;
    struct slice taken = take(r, count, sizeof value);

    if (taken.len != 0) {
        memcpy(&value, taken.ptr + taken.len - sizeof value, sizeof value);
    }
    return le64toh(value);
}

/* Takes the next type from a list, and drops the name that a tuple's element has before it. */
static struct type take_type(struct slice *list)
{
    struct slice text = slice_trim(*list);
    size_t start = 0, open = 0, end = 0;
    unsigned depth = 0;

    for (char quote = 0; end < text.len; end++) {
        char c = text.ptr[end];

        if (quote != 0) {
            end += c == '\\' && end + 1 < text.len;
            quote = c == quote ? 0 : quote;
        } else if (c == '\'' || c == '`') {
            quote = c;
        } else if (c == '(') {
            open = depth++ == 0 ? end : open;
        } else if (c == ')') {
            depth -= depth != 0;
        } else if (depth == 0 && c == ' ') {
            start = end + 1;
        } else if (depth == 0 && c == ',') {
            break;
        }
    }
    *list = slice_from(text, end < text.len ? end + 1 : end);
    if (open <= start || open + 2 > end) {
        return (struct type){slice_of(text.ptr + start, end - start), SLICE("")};
    }
    return (struct type){slice_of(text.ptr + start, open - start),
                         slice_of(text.ptr + open + 1, end - open - 2)};
}

static bool is(struct type t, const char *name)
{
    return slice_eq(t.name, slice_cstr(name));
}

static size_t leading_number(struct slice text)
{
    uint64_t n;

    return text_take_number(&text, 9, &n) ? (size_t)n : 0;
}

/* 0 unless all values of the type have the same size. */
static size_t width_of(struct type t)
{
    static const struct {
        const char *name;
        size_t width;
    } widths[] = {{"Bool", 1},     {"Nothing", 1},    {"Date", 2}, {"Date32", 4},
                  {"DateTime", 4}, {"DateTime64", 8}, {"Time", 4}, {"Time64", 8},
                  {"UUID", 16},    {"IPv4", 4},       {"IPv6", 16}};
    static const char *const sized_in_bits[] = {"UInt", "Int", "Float", "BFloat", "Enum"};
    size_t n = leading_number(t.arguments);

    if (is(t, "FixedString")) {
        return n;
    }
    if (is(t, "Decimal")) {
        return n <= 9 ? 4 : n <= 18 ? 8 : n <= 38 ? 16 : 32;
    }
    if (slice_starts(t.name, SLICE("Interval"))) {
        return 8;
    }
    for (size_t i = 0; i < sizeof widths / sizeof *widths; i++) {
        if (is(t, widths[i].name)) {
            return widths[i].width;
        }
    }
    for (size_t i = 0; i < sizeof sized_in_bits / sizeof *sized_in_bits; i++) {
        if (slice_starts(t.name, slice_cstr(sized_in_bits[i]))) {
            return leading_number(slice_from(t.name, strlen(sized_in_bits[i]))) / 8;
        }
    }
    return 0;
}

static bool is_container(struct type t)
{
    return is(t, "Nullable") || is(t, "Array") || is(t, "Map") || is(t, "Tuple");
}

/* A column starts with a version for each dictionary in its type. */
static void skip_versions(struct reader *r, struct type t, unsigned depth)
{
    r->failed = r->failed || depth == DEPTH_MAX;
    if (is(t, "LowCardinality")) {
        (void)take_numbers(r, 1);
    }
    while (!r->failed && is_container(t) && t.arguments.len != 0) {
        skip_versions(r, take_type(&t.arguments), depth + 1);
    }
}

static void skip_values(struct reader *r, struct type t, uint64_t rows, unsigned depth)
{
    r->failed = r->failed || depth == DEPTH_MAX;
    if (r->failed || rows == 0) {
        return;
    }
    if (is(t, "String")) {
        for (; rows != 0 && !r->failed; rows--) {
            (void)take(r, take_varint(r), 1);
        }
    } else if (is(t, "LowCardinality")) {
        struct type keys = take_type(&t.arguments);
        size_t index_width = (size_t)1 << (take_numbers(r, 1) & 3);

        keys = is(keys, "Nullable") ? take_type(&keys.arguments) : keys;
        skip_values(r, keys, take_numbers(r, 1), depth + 1);
        (void)take(r, take_numbers(r, 1), index_width);
    } else if (is_container(t)) {
        if (is(t, "Array") || is(t, "Map")) {
            rows = take_numbers(r, rows); /* the offsets at which the rows end */
        } else if (is(t, "Nullable") || t.arguments.len == 0) {
            (void)take(r, rows, 1);
        }
        while (!r->failed && t.arguments.len != 0) {
            skip_values(r, take_type(&t.arguments), rows, depth + 1);
        }
    } else {
        (void)take(r, rows, width_of(t));
    }
}

/* Copies what was read since *copied. */
static void copy(struct buf *out, const struct reader *r, const char **copied)
{
    buf_put(out, *copied, (size_t)(r->rest.ptr - *copied));
    *copied = r->rest.ptr;
}

int native_add_headers(struct buf *out, struct slice blocks, struct err *e)
{
    struct reader r = {.rest = blocks};
    struct slice type = SLICE("");
    const char *copied = blocks.ptr;

    while (!r.failed && r.rest.len != 0) {
        uint64_t columns = take_varint(&r), rows = take_varint(&r);

        buf_put_slice(out, SLICE(BLOCK_HEADER));
        for (; columns != 0 && !r.failed; columns--) {
            (void)take(&r, take_varint(&r), 1);
            struct slice list = type = take(&r, take_varint(&r), 1);
            struct type t = take_type(&list);

            copy(out, &r, &copied);
            buf_put_char(out, '\0'); /* the default serialization */
            if (rows != 0) {
                skip_versions(&r, t, 0);
                skip_values(&r, t, rows, 0);
            }
        }
        copy(out, &r, &copied);
    }
    return !r.failed ? 0
                     : err_set(e, ERR_INVALID_QUERY,
                               "cannot send a column of the type %.*s to this client; convert it, "
                               "for example with toString",
                               (int)(type.len < 100 ? type.len : 100), type.ptr);
}
