/* file: path building, and atomic replacement of small files. */
#ifndef OS_FILE_H
#define OS_FILE_H

#include "base/buf.h"
#include "base/err.h"
#include "base/slice.h"

#define OS_PATH_BYTES 4096 /* the kernel's limit, with the NUL */

/* Writes "dir/name". Returns ERR_IO if the path is too long. */
int path_join(char out[OS_PATH_BYTES], const char *dir, const char *name, struct err *e) MUST_CHECK;

/* Writes the path, after the working directory if it is relative. Links are not followed. */
int path_absolute(char out[OS_PATH_BYTES], const char *path, struct err *e) MUST_CHECK;

/* Whether the path, or dir/name, certainly does not exist. One that cannot be examined is not
 * missing, so that its next use reports why. */
bool path_is_missing(const char *path);
bool os_is_missing(const char *dir, const char *name);

/* Reads up to `size` bytes from the start of a file. Returns their number or -errno. */
int64_t os_read_file(const char *path, void *out, size_t size);
/* The same for dir/name. */
int64_t os_read_in(const char *dir, const char *name, void *out, size_t size);
/* Appends a whole file to `out`, which the caller frees even after an error. Returns
 * ERR_BODY_TOO_LARGE if it has more than bytes_max, ERR_IO or ERR_NO_MEMORY. */
int os_load_file(const char *path, size_t bytes_max, struct buf *out, struct err *e) MUST_CHECK;

/* Writes and syncs temp, renames it to path, and syncs dir, which holds both. A crash leaves the
 * old file or the whole new one, and perhaps temp. A leftover temp is replaced, never followed or
 * reused. If only the last sync fails, the new file is in place but may not survive a power cut. */
int os_replace_file(const char *temp, const char *path, const char *dir, struct slice bytes,
                    unsigned mode, struct err *e) MUST_CHECK;
/* The same for dir/name, with mode 0600 and dir/name.tmp as the temporary file. */
int os_replace_in(const char *dir, const char *name, struct slice bytes, struct err *e) MUST_CHECK;
/* Removes dir/name if it exists, and syncs dir. */
int os_remove_in(const char *dir, const char *name, struct err *e) MUST_CHECK;

/* Locks the directory dir/name exclusively until the returned descriptor is closed. Otherwise it
 * returns -errno, which is -EWOULDBLOCK if the lock is held. */
int os_lock_dir(const char *dir, const char *name) MUST_CHECK;

/* Copies a regular file into an anonymous one in memory. Returns its descriptor or -errno. */
int os_copy_to_memory(const char *path, uint64_t bytes_max) MUST_CHECK;

/* For a program that defines `rename` itself, which os_rename would call. Returns as rename(2). */
int os_rename_unhooked(const char *from, const char *to);
/* The same for `fdatasync`. */
int os_fdatasync_unhooked(int fd);

#endif
