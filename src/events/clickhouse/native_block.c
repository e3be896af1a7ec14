/* Integers are little-endian, and lengths are LEB128. */
#include "events/clickhouse/native_block.h"

#include <endian.h>

#include "json/write.h"

#define DICTIONARY_VERSION 1
#define DICTIONARY_FLAGS   0x602 /* the block has its own keys, and 32-bit indexes */

static void put_u64(struct buf *out, uint64_t value)
{
    uint64_t bytes = htole64(value);
    buf_put(out, &bytes, sizeof bytes);
}

static void put_length(struct buf *out, size_t len)
{
    for (; len >= 0x80; len >>= 7) {
        buf_put_char(out, (char)(len | 0x80));
    }
    buf_put_char(out, (char)len);
}

static void put_string(struct buf *out, struct slice s)
{
    put_length(out, s.len);
    buf_put_slice(out, s);
}

/* Returns the length of the text as it was written. */
static size_t put_utf8(struct buf *out, struct slice s)
{
    struct buf repaired = {0};
    size_t bad;
    if (s.len == 0 || utf8_valid(s, NULL)) {
        put_string(out, s);
        return s.len;
    }
    for (; !utf8_valid(s, &bad); s = slice_from(s, bad + 1)) {
        buf_put(&repaired, s.ptr, bad);
        buf_put_cstr(&repaired, "\xEF\xBF\xBD");
    }
    buf_put_slice(&repaired, s);
    put_string(out, buf_slice(&repaired));
    out->failed |= repaired.failed;
    size_t len = repaired.len;
    buf_free(&repaired);
    return len;
}

void native_uint8(struct native_column *c, uint8_t value)
{
    buf_put(&c->values, &value, 1);
}

void native_int64(struct native_column *c, int64_t value)
{
    put_u64(&c->values, (uint64_t)value);
}

void native_nullable_int64(struct native_column *c, bool present, int64_t value)
{
    buf_put_char(&c->prefix, present ? '\0' : '\1');
    native_int64(c, present ? value : 0);
}

void native_uuid(struct native_column *c, const struct uuid *uuid)
{
    uint64_t half[2];
    memcpy(half, uuid->byte, sizeof half);
    put_u64(&c->values, be64toh(half[0]));
    put_u64(&c->values, be64toh(half[1]));
}

void native_bytes(struct native_column *c, struct slice bytes)
{
    put_string(&c->values, bytes);
}

/* ClickHouse merges equal keys as it reads them, so only consecutive rows share one here. */
void native_text(struct native_column *c, struct slice text)
{
    if (c->keys == 0 && !slice_starts(slice_cstr(c->type), SLICE("LowCardinality"))) {
        put_utf8(&c->values, text);
        return;
    }
    if (c->keys == 0 || c->prefix.failed ||
        !slice_eq(text, slice_from(buf_slice(&c->prefix), c->prefix.len - c->last_key_len))) {
        c->last_key_len = put_utf8(&c->prefix, text);
        c->keys++;
    }
    uint32_t index = htole32(c->keys - 1);
    buf_put(&c->values, &index, sizeof index);
}

static void move_to(struct buf *out, struct buf *from)
{
    buf_put_slice(out, buf_slice(from));
    out->failed |= from->failed;
    buf_free(from);
}

void native_block_write(struct native_column *columns, size_t count, size_t rows, struct buf *out)
{
    put_length(out, count);
    put_length(out, rows);
    for (struct native_column *c = columns; c < columns + count; c++) {
        put_string(out, slice_cstr(c->name));
        put_string(out, slice_of(c->type, strcspn(c->type, " ")));
        if (c->keys != 0) {
            put_u64(out, DICTIONARY_VERSION);
            put_u64(out, DICTIONARY_FLAGS);
            put_u64(out, c->keys);
            put_u64(&c->prefix, rows); /* the number of indexes follows the keys */
        }
        move_to(out, &c->prefix);
        move_to(out, &c->values);
    }
}
