/* checked_file: a small local file that ends with the SHA-256 of its content. */
#ifndef BACKUP_CHECKED_FILE_H
#define BACKUP_CHECKED_FILE_H

#include "base/buf.h"
#include "base/err.h"

/* Replaces it atomically and durably. */
int checked_file_save(const char *dir, const char *name, struct slice content,
                      struct err *e) MUST_CHECK;
/* Fills an empty buffer, which the caller frees in any case. ERR_NOT_FOUND: the file is missing or
 * damaged, and the buffer stays empty. ERR_IO, ERR_NO_MEMORY. */
int checked_file_load(const char *dir, const char *name, struct buf *content,
                      struct err *e) MUST_CHECK;

#endif
