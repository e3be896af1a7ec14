/* How many rows to ask for when events are read page by page. A result that exceeds its limit fails
 * only after ClickHouse has read and sorted all of it, so a reader starts small, and sizes each
 * page from the bytes of the last. */
#ifndef CLICKHOUSE_PAGE_ROWS_H
#define CLICKHOUSE_PAGE_ROWS_H

#include <stddef.h>

#define PAGE_ROWS_FIRST 1000

/* The next page's rows, after `rows` have taken `bytes` of a result that may have bytes_max. */
size_t page_rows_next(size_t rows, size_t bytes, size_t bytes_max);
/* The rows to try after a page of `rows` has failed; 0 after a single row. */
size_t page_rows_fewer(size_t rows);

#endif
