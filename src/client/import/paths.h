/* Finds the files that the command's operands name, and passes them to files.h. */
#ifndef CLIENT_IMPORT_PATHS_H
#define CLIENT_IMPORT_PATHS_H

#include "client/import/files.h"

/* `path` is a file, a ZIP archive, a folder with files at any depth, or - for standard input. */
void import_paths_read(struct import_files *run, const char *path);
/* Reads each file up to the column that --id names, and sends nothing. If a file lacks it, that is
 * reported and the result is false. */
bool import_paths_have_id(const struct import_files *run, const char *const *paths, size_t count);

#endif
