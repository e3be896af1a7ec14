/* Reads Parquet files as JSON Lines with the analytics engine's library, a block of rows at a
 * time. The library is loaded for the first such file. */
#ifndef CLIENT_IMPORT_PARQUET_H
#define CLIENT_IMPORT_PARQUET_H

#include "events/engine/library.h"

struct import_parquet {
    const char *library; /* NULL: TALLYMAN_ENGINE_LIBRARY, or search relative to the program */
    const char *columns; /* a SELECT list of up to 100 bytes; NULL for all */
    struct library_conn connection;
};

/* Calls fn with whole lines until it returns false. fd is a regular file. */
int import_parquet_read(struct import_parquet *p, int fd, const char *name, library_rows_fn *fn,
                        void *ctx, struct err *e) MUST_CHECK;
void import_parquet_close(struct import_parquet *p);

#endif
