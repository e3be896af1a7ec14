/* Any file is read within its bounds, and one that has a row count loses it when it is cut. */
#include "base/ensure.h"
#include "pipeline/parquet.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    if (parquet_row_count(slice_of(data, size)) >= 0) {
        ensure(parquet_row_count(slice_of(data, size - 1)) == -1);
    }
    return 0;
}
