/* The input is an error message, a line feed and a statement. Converting a time literal changes no
 * string, quoted name or semicolon, and a statement that is not rewritten stays as it is. */
#include "base/ensure.h"
#include "events/query/rewrite.h"
#include "events/schema/sql.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static struct slice next_kept(struct sql_reader *r)
{
    for (struct sql_token t = sql_next(r); t.kind != SQL_END && t.kind != SQL_BROKEN;
         t = sql_next(r)) {
        bool quoted = t.kind == SQL_STRING || t.kind == SQL_QUOTED;

        if (quoted ? !slice_eq(t.text, SLICE("'UTC'")) : slice_eq(t.text, SLICE(";"))) {
            return t.text;
        }
    }
    return SLICE("");
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    const uint8_t *end = size != 0 ? memchr(data, '\n', size) : NULL;
    struct buf error = {0}, sql = {0};

    if (end == NULL || end == data + size - 1) {
        return 0;
    }
    buf_put(&error, data, (size_t)(end - data));
    buf_put_char(&error, '\0');
    struct sql_reader before = {slice_of(end + 1, size - error.len)};
    buf_put_slice(&sql, before.rest);
    bool changed = rewrite_for_retry(&(struct retry){.strict = true}, &sql, false, 53, error.ptr);
    ensure(changed != slice_eq(before.rest, buf_slice(&sql)));
    struct sql_reader after = {buf_slice(&sql)};
    struct slice token;
    do {
        token = next_kept(&before);
        ensure(slice_eq(token, next_kept(&after)));
    } while (token.len != 0);
    rewrite_for_client(&sql, "(SELECT 1)");
    rewrite_describe(&sql);
    buf_free(&error);
    buf_free(&sql);
    return 0;
}
