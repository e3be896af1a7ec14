/* Checks that a Parquet file is complete, without decoding its data. Pure. */
#ifndef PIPELINE_PARQUET_H
#define PIPELINE_PARQUET_H

#include <stdint.h>

#include "base/slice.h"

/* The row count in the footer, or -1 if the file is truncated or its footer is malformed. */
int64_t parquet_row_count(struct slice file);

#endif
