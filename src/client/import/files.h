/* Reads the files of exports and passes their records to import.h. A file that
 * cannot be read is reported on standard error and counted, and the others are still read. */
#ifndef CLIENT_IMPORT_FILES_H
#define CLIENT_IMPORT_FILES_H

#include "client/import/clocks.h"
#include "client/import/effects.h"
#include "client/import/import.h"
#include "client/import/parquet.h"
#include "client/import/preview.h"
#include "client/import/warnings.h"

/* Set the pointers and zero the other fields. */
struct import_files {
    const struct import_options *options;
    struct import *import;
    struct import_preview *preview; /* instead of `import`, for a dry run */
    struct import_totals *totals;
    struct import_warnings *warnings;
    struct import_effects *effects;
    struct import_parquet *parquet;
    struct buf *currencies; /* for import_marks_of */
    struct import_clocks clocks;
    uint64_t files, manifests, unreadable;
    uint64_t left_out;     /* rows that belong to an export, but cannot be imported */
    uint64_t after_cutoff; /* events that --before leaves out */
    uint64_t logged_ns;
    bool is_check;   /* the pass before the import: it sends nothing, and reports no failure */
    bool inspects;   /* this pass goes through `warnings` and `effects` */
    bool is_misused; /* --id or --timezone does not fit the inputs */
    bool stopped;    /* the import cannot continue */
};

/* Reads a regular file, which may be a ZIP archive. A pipe's copy must not be empty. */
void import_files_read(struct import_files *run, int fd, const char *name, bool was_pipe);
/* Opens a regular file again, at its start. Returns a descriptor or -errno. */
int import_reopen(int fd);
/* Reports and counts a file that cannot be read. */
void import_files_report(struct import_files *run, const struct err *e);

#endif
