/* The input is a statement. Splitting it drops only WITH and the qualifier of `sessions`, and the
 * condition is text from it, without a subquery. */
#include "base/ensure.h"
#include "events/query/session_sql.h"
#include "events/schema/sql.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static size_t count_strings(struct slice sql)
{
    struct sql_reader r = {sql};
    size_t n = 0;

    for (struct sql_token t = sql_next(&r); t.kind != SQL_END; t = sql_next(&r)) {
        ensure(t.kind != SQL_BROKEN);
        n += t.kind == SQL_STRING;
    }
    return n;
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct buf rest = {0}, condition = {0};
    struct slice sql = slice_of(data, size);

    if (size != 0 && session_sql_split(sql, &rest, &condition)) {
        struct sql_reader r = {buf_slice(&condition)};

        ensure(count_strings(sql) == count_strings(buf_slice(&rest)));
        ensure(condition.len == 0 || count_strings(r.rest) <= count_strings(sql));
        for (struct sql_token t = sql_next(&r); t.kind != SQL_END; t = sql_next(&r)) {
            ensure(!sql_is_word(&t, "SELECT"));
        }
    }
    buf_free(&rest);
    buf_free(&condition);
    return 0;
}
