/* Finds the files that the command's operands name, and passes them to files.h. */
#ifndef CLIENT_IMPORT_PATHS_H
#define CLIENT_IMPORT_PATHS_H

#include "client/import/files.h"

/* `path` is a file, a ZIP archive, a folder with files at any depth, or - for standard input. */
void import_paths_read(struct import_files *run, const char *path);
/* True for an input that can be read only once. */
bool import_paths_is_pipe(const char *path);
/* The pass before the import. It reads all inputs but pipes: whole if `inspects` or a zone may
 * shift times, else up to the column that --id names. It sets run->stopped and run->is_misused if
 * the import must not begin. */
void import_paths_check(struct import_files *run, const char *const *paths, size_t count,
                        bool inspects);

#endif
