/* Finds the files that the command's operands name, and passes them to files.h. */
#ifndef CLIENT_IMPORT_PATHS_H
#define CLIENT_IMPORT_PATHS_H

#include "client/import/files.h"

/* An operand: a file, a ZIP archive, a folder with files at any depth, a pipe, or - for standard
 * input. The last two are read from a copy. */
struct import_path {
    const char *name;
    int copy; /* or -1 */
};

/* Copies a pipe to its end. Call import_path_close even after a failure. */
int import_path_open(struct import_path *out, const char *operand, struct err *e) MUST_CHECK;
void import_path_close(struct import_path *path);

void import_paths_read(struct import_files *run, const struct import_path *paths, size_t count);
/* The pass before the import. It reads the inputs whole if `inspects` or a zone may shift times,
 * else up to the column that --id names. It sets run->stopped and run->is_misused if the import
 * must not begin. */
void import_paths_check(struct import_files *run, const struct import_path *paths, size_t count,
                        bool inspects);

#endif
