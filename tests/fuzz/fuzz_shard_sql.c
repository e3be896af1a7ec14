/* The input is a statement. Gathering only adds subqueries around views: it keeps every literal,
 * the balance of the parentheses, and the joins. */
#include "base/ensure.h"
#include "events/query/shard_sql.h"
#include "events/schema/sql.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

struct shape {
    long strings, depth, joins;
};

static struct shape shape_of(struct slice sql)
{
    struct sql_reader r = {sql};
    struct shape shape = {0};

    for (struct sql_token t = sql_next(&r); t.kind != SQL_END && t.kind != SQL_BROKEN;
         t = sql_next(&r)) {
        shape.strings += t.kind == SQL_STRING;
        shape.depth += sql_is_text(&t, "(") - sql_is_text(&t, ")");
        shape.joins += sql_is_word(&t, "JOIN");
    }
    return shape;
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct slice sql = slice_of(data, size);
    struct buf gathered = {0};

    if (size == 0) {
        return 0;
    }
    shard_sql_gather(&gathered, sql, size % 2 != 0);
    struct shape before = shape_of(sql), after = shape_of(buf_slice(&gathered));
    ensure(before.strings == after.strings && before.depth == after.depth);
    ensure(before.joins == after.joins);
    ensure(before.joins != 0 || !shard_sql_needs_gathering(sql));
    buf_free(&gathered);
    return 0;
}
