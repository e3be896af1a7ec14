/* Splits CSV into rows with libcsv, holding one row at a time. */
#ifndef CLIENT_IMPORT_CSV_H
#define CLIENT_IMPORT_CSV_H

#include <csv.h>

#include "base/buf.h"

#define IMPORT_COLUMNS_MAX 16384

struct import_row {
    uint64_t line;       /* where it starts, from 1 */
    const char *invalid; /* NULL, or why it cannot be read */
    char delimiter;
    size_t count;
    struct slice cell[IMPORT_COLUMNS_MAX]; /* UTF-8, trimmed; NULL and the like are empty */
};

/* Set the first two fields and zero the others. */
struct import_csv {
    bool (*emit)(void *ctx, const struct import_row *row); /* returns false to stop */
    void *ctx;
    bool has_header; /* until the caller sets this, each row chooses its own delimiter */
    bool stopped, started, in_row;
    uint64_t lines;
    size_t row_bytes;
    struct csv_parser parser;
    struct buf line, cells;
    struct import_row row;
};

/* Lines end in LF or CR. Empty rows are skipped. */
void import_csv_add(struct import_csv *c, struct slice chunk);
void import_csv_end(struct import_csv *c);
void import_csv_free(struct import_csv *c);

#endif
