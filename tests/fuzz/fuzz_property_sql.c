/* The input is a statement. One that passes the scan is rewritten into complete tokens, and no
 * longer reads `properties`. */
#include "base/ensure.h"
#include "events/query/property_sql.h"
#include "events/query/timeline.h"
#include "events/schema/sql.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    static const unsigned column[PROPERTY_COLUMN_COUNT] = {0};
    struct property_use use;
    struct buf out = {0};
    struct slice id;

    if (timeline_rewrite(slice_of(data, size), &id, &out)) {
        ensure(out.len > size && memchr(id.ptr, '\'', id.len) == NULL);
    }
    buf_free(&out);
    if (!property_sql_scan(slice_of(data, size), &use)) {
        return 0;
    }
    for (size_t i = 0; i < use.count; i++) {
        ensure(property_key_is_valid(use.key[i]));
    }
    property_sql_rewrite(slice_of(data, size), &use, column, &out);
    struct sql_reader r = {buf_slice(&out)};
    for (struct sql_token t = sql_next(&r); t.kind != SQL_END; t = sql_next(&r)) {
        ensure(t.kind != SQL_BROKEN && !slice_eq(t.text, SLICE("properties")));
    }
    buf_free(&out);
    return 0;
}
