/* Any bytes can be rewritten. Quoted as ClickHouse quotes text, they stay one cell that is not a
 * formula. */
#include "base/ensure.h"
#include "base/spreadsheet.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct spreadsheet_scan scan = {0};
    struct buf csv = {0}, out = {0};
    size_t separators = 0;

    spreadsheet_from_csv(&out, slice_of(data, size));
    buf_clear(&out);
    buf_put_cstr(&csv, "-1,\"");
    for (size_t i = 0; i < size; i++) {
        buf_put_cstr(&csv, data[i] == '"' ? "\"" : "");
        buf_put(&csv, data + i, 1);
    }
    buf_put_cstr(&csv, "\",\\N\n");
    spreadsheet_from_csv(&out, buf_slice(&csv));
    for (size_t i = 0; i < out.len; i++) {
        spreadsheet_scan(&scan, slice_of(out.ptr + i, 1));
        separators += !scan.quoted && (out.ptr[i] == ',' || out.ptr[i] == '\n');
    }
    ensure(scan.formulas == 0 && !scan.quoted && separators == 3);
    buf_free(&csv);
    buf_free(&out);
    return 0;
}
