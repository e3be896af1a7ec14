/* Reads files and folders of exports and passes their records to import.h. A file that
 * cannot be read is reported on standard error and counted, and the others are still read. */
#ifndef CLIENT_IMPORT_FILES_H
#define CLIENT_IMPORT_FILES_H

#include "client/import/import.h"
#include "client/import/parquet.h"
#include "client/import/preview.h"

/* Set the first four fields and parquet.library, and zero the others. */
struct import_files {
    const char *verb;
    struct import *import;
    struct import_preview *preview; /* instead of `import`, for a dry run */
    struct import_totals *totals;
    struct import_parquet parquet; /* the caller closes it */
    uint64_t files, manifests, unreadable;
    uint64_t left_out; /* rows that belong to an export, but cannot be imported */
    uint64_t logged_ns;
    bool stopped; /* the import cannot continue */
};

/* `path` is a file, a ZIP archive, a folder with files at any depth, or - for standard input. */
void import_files_read(struct import_files *run, const char *path);

#endif
