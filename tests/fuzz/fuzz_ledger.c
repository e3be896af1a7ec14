/* The input is read as a ledger part, and as the text of one. A valid part is invalid once cut. */
#include "base/ensure.h"
#include "files/ledger/part.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct ledger_part parts[2] = {0};
    struct err e;

    buf_put(&parts[0].bytes, data, size);
    ledger_compress(slice_of(data, size), &parts[1].bytes);
    for (size_t i = 0; i < 2; i++) {
        if (ledger_part_parse(&parts[i], &e) == 0) {
            parts[i].bytes.len--;
            ensure(ledger_part_parse(&parts[i], &e) == ERR_CORRUPT);
        }
        buf_free(&parts[i].bytes);
    }
    return 0;
}
