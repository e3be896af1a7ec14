/* field: one field of a JSON object, by its name and type. writer.h appends the other types. */
#ifndef JSON_FIELD_H
#define JSON_FIELD_H

#include "json/read.h"
#include "json/writer.h"

/* These two return false if the field is absent or has another type. The string stays escaped. */
static inline bool json_field_raw(struct slice object, const char *name, struct slice *inner)
{
    struct slice value;

    return json_member(object, slice_cstr(name), &value) && json_string_raw(value, inner);
}

static inline bool json_field_u64(struct slice object, const char *name, uint64_t *out)
{
    struct slice value;

    return json_member(object, slice_cstr(name), &value) && json_u64(value, out);
}

static inline struct slice json_raw_or_empty(struct slice object, const char *name)
{
    struct slice inner;

    return json_field_raw(object, name, &inner) ? inner : SLICE("");
}

static inline uint64_t json_u64_or_zero(struct slice object, const char *name)
{
    uint64_t number;

    return json_field_u64(object, name, &number) ? number : 0;
}

static inline bool json_field_is(struct slice object, const char *name, const char *text)
{
    struct slice inner;

    return json_field_raw(object, name, &inner) && json_string_is(inner, slice_cstr(text));
}

static inline void json_put_i64(struct buf *b, const char *name, int64_t value)
{
    json_put_name(b, name);
    buf_put_i64(b, value);
}

#endif
