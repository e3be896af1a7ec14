/* A page aims at half of the limit, because later events may be larger. */
#include "events/clickhouse/page_rows.h"

#include <stdint.h>

#define STEP 8 /* the most by which one page's rows exceed or fall short of the last one's */

size_t page_rows_next(size_t rows, size_t bytes, size_t bytes_max)
{
    if (bytes <= bytes_max / 2 / STEP) {
        return rows * STEP;
    }
    size_t fitting = (size_t)((uint64_t)rows * (bytes_max / 2) / bytes);

    return fitting > 0 ? fitting : 1;
}

size_t page_rows_fewer(size_t rows)
{
    return rows > 1 ? (rows + STEP - 1) / STEP : 0;
}
