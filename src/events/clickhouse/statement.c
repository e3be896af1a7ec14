/* Literals are escaped so that a statement is plain ASCII. */
#include "events/clickhouse/statement.h"

#include <stdlib.h>

#include "base/hash.h"
#include "json/field.h"

void statement_put_string(struct buf *sql, struct slice text)
{
    buf_put_char(sql, '\'');
    for (size_t i = 0; i < text.len; i++) {
        unsigned char c = (unsigned char)text.ptr[i];

        if (c < ' ' || c > '~' || c == '\'' || c == '\\') {
            buf_printf(sql, "\\x%02x", c);
        } else {
            buf_put_char(sql, (char)c);
        }
    }
    buf_put_char(sql, '\'');
}

void statement_put_strings(struct buf *sql, const struct slice *texts, size_t count)
{
    buf_put_char(sql, '(');
    for (size_t i = 0; i < count; i++) {
        buf_put_cstr(sql, i == 0 ? "" : ",");
        statement_put_string(sql, texts[i]);
    }
    buf_put_char(sql, ')');
}

void statement_put_uuid(struct buf *sql, const struct uuid *uuid)
{
    char text[UUID_TEXT_LEN];

    uuid_text(text, uuid);
    statement_put_string(sql, slice_of(text, sizeof text));
}

/* The primary index cannot use a comparison of tuples. */
static void put_bound(struct buf *sql, const char *position, bool lower)
{
    const char *slash = strchr(position, '/');

    if (position[0] == '\0') {
        return;
    }
    buf_put_cstr(sql, " AND (");
    if (slash != NULL) {
        long long ms = strtoll(position, NULL, 10);

        buf_printf(sql,
                   "received_at %c fromUnixTimestamp64Milli(toInt64(%lld)) OR "
                   "received_at = fromUnixTimestamp64Milli(toInt64(%lld)) AND ",
                   lower ? '>' : '<', ms, ms);
    }
    buf_put_cstr(sql, lower ? "uuid > " : "uuid <= ");
    statement_put_string(sql, slice_cstr(slash != NULL ? slash + 1 : position));
    buf_put_char(sql, ')');
}

void statement_put_range(struct buf *sql, const char *after, const char *through)
{
    put_bound(sql, after, true);
    put_bound(sql, through, false);
}

bool statement_next_row(struct slice *rest, struct slice *row)
{
    const char *end = rest->len == 0 ? NULL : memchr(rest->ptr, '\n', rest->len);

    if (end == NULL) {
        return false;
    }
    *row = slice_of(rest->ptr, (size_t)(end - rest->ptr));
    *rest = slice_from(*rest, row->len + 1);
    return true;
}

int64_t statement_number(struct slice row, const char *column)
{
    uint64_t number = row.len != 0 ? json_u64_or_zero(row, column) : 0;

    return number < INT64_MAX ? (int64_t)number : 0;
}

bool statement_uuid(struct slice row, const char *column, struct uuid *out)
{
    struct slice text = json_raw_or_empty(row, column);
    char digits[2 * sizeof out->byte];
    size_t count = 0;

    for (size_t i = 0; i < text.len && count < sizeof digits; i++) {
        if (text.ptr[i] != '-') {
            digits[count++] = text.ptr[i];
        }
    }
    return count == sizeof digits &&
           hex_decode(out->byte, slice_of(digits, count), sizeof out->byte);
}
