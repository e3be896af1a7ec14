/* Writes JSON values in the forms in which ClickHouse reads a query's parameters: a scalar as a
 * TabSeparated field, and an array as an SQL literal. */
#include <stdio.h>

#include "api/query/api_query.h"
#include "events/schema/sql.h"

#define NAME_BYTES_MAX 100

static void put_string(struct buf *out, struct slice escaped, bool in_array)
{
    struct buf text = {0};

    json_unescape(escaped, &text);
    if (in_array) {
        sql_put_string(out, buf_slice(&text));
    }
    for (size_t i = 0; !in_array && i < text.len; i++) {
        if (text.ptr[i] == '\\' || (unsigned char)text.ptr[i] < ' ') {
            buf_printf(out, "\\x%02x", (unsigned)text.ptr[i]);
        } else {
            buf_put_char(out, text.ptr[i]);
        }
    }
    out->failed = out->failed || text.failed;
    buf_free(&text);
}

/* False for an object or an array. */
static bool put_scalar(struct buf *out, struct slice value, bool in_array)
{
    enum json_type type = json_type_of(value);
    struct slice escaped;

    if (json_string_raw(value, &escaped)) {
        put_string(out, escaped, in_array);
    } else {
        buf_put_slice(out, type == JSON_NULL && !in_array ? SLICE("\\N") : value);
    }
    return type != JSON_OBJECT && type != JSON_ARRAY;
}

static bool put_value(struct buf *out, struct slice value)
{
    if (json_type_of(value) != JSON_ARRAY) {
        return put_scalar(out, value, false);
    }
    struct json_iter elements = json_iter_array(value);
    bool flat = true;

    buf_put_char(out, '[');
    for (const char *comma = ""; flat && json_next_element(&elements, &value); comma = ",") {
        buf_put_cstr(out, comma);
        flat = put_scalar(out, value, true);
    }
    buf_put_char(out, ']');
    return flat;
}

int manage_query_put_parameters(struct buf *out, struct slice object, struct err *e)
{
    struct json_iter members = json_iter_object(object);
    struct buf text = {0};
    char key[sizeof "param_" + NAME_BYTES_MAX];
    int r = 0;

    for (struct slice name, value; r == 0 && json_next_member(&members, &name, &value);) {
        buf_clear(&text);
        if (name.len > NAME_BYTES_MAX || !sql_is_identifier(name)) {
            r = err_set(e, ERR_INVALID_REQUEST,
                        "each name in params must be an identifier of up to %d bytes",
                        NAME_BYTES_MAX);
        } else if (!put_value(&text, value)) {
            r = err_set(
                e, ERR_INVALID_REQUEST,
                "params.%.*s must be a string, number, boolean or null, or an array of these",
                (int)name.len, name.ptr);
        } else {
            (void)snprintf(key, sizeof key, "param_%.*s", (int)name.len, name.ptr);
            net_put_query(out, key, buf_slice(&text));
            r = text.failed || out->failed ? err_set(e, ERR_NO_MEMORY, "out of memory for params")
                                           : 0;
        }
    }
    buf_free(&text);
    return r;
}
