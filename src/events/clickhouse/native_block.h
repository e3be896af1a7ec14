/* A block in ClickHouse's Native format, which stores each column's values together. The caller
 * adds one value to every column for each row. Running out of memory shows when the block is
 * written. */
#ifndef SINK_NATIVE_BLOCK_H
#define SINK_NATIVE_BLOCK_H

#include "base/buf.h"
#include "base/uuid.h"

struct native_column {
    const char *name;
    const char *type;  /* up to the first space */
    struct buf prefix; /* the null flags or the dictionary */
    struct buf values;
    uint32_t keys;       /* in the dictionary */
    size_t last_key_len; /* the dictionary ends with that key */
};

void native_uint8(struct native_column *c, uint8_t value);
void native_int64(struct native_column *c, int64_t value);
void native_nullable_int64(struct native_column *c, bool present, int64_t value);
void native_uuid(struct native_column *c, const struct uuid *uuid);
void native_bytes(struct native_column *c, struct slice bytes);
/* For String and LowCardinality(String). Each byte that is not UTF-8 becomes U+FFFD, as in
 * json_put_string. */
void native_text(struct native_column *c, struct slice text);

/* Appends the block to `out` and frees the columns. */
void native_block_write(struct native_column *columns, size_t count, size_t rows, struct buf *out);

#endif
