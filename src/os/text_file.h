/* text_file: reads text files as people save them, and returns UTF-8 with LF line endings.
 *
 * The format is detected from the first four bytes; only Brotli needs a name that ends in .br. It,
 * gzip and zstd are decompressed, a byte order mark is dropped, UTF-16 that has one is converted,
 * and CRLF becomes LF. All other bytes pass through unchanged, so the caller's parser still
 * validates UTF-8. Files that Tallyman writes itself are read with os/file.h.
 *
 * Every error message names the file and quotes none of its content. ERR_INVALID_ENCODING means
 * damaged data, or an unsupported format such as zip. The other errors are ERR_IO (with
 * os_errno set) and ERR_NO_MEMORY. */
#ifndef OS_TEXT_FILE_H
#define OS_TEXT_FILE_H

#include "base/buf.h"
#include "base/err.h"

/* These three append the whole text to `out`, which the caller frees even after an error. They
 * return ERR_BODY_TOO_LARGE as soon as the decoded text exceeds bytes_max. For a secret, reserve
 * bytes_max in `out` first so that growing it leaves no copies. */
int text_file_load(const char *path, size_t bytes_max, struct buf *out, struct err *e) MUST_CHECK;
int text_file_load_fd(int fd, const char *name, size_t bytes_max, struct buf *out,
                      struct err *e) MUST_CHECK;
int text_file_decode(struct slice bytes, const char *name, size_t bytes_max, struct buf *out,
                     struct err *e) MUST_CHECK;

/* Reads a compressed regular file to its end, without moving fd. A checksum comes only after the
 * text that it covers, which a reader may have stored by then. Returns 0 for any other file. */
int text_file_check_compressed(int fd, const char *name, struct err *e) MUST_CHECK;

/* A streaming reader with constant memory use. It borrows fd, which may be a pipe, and name. */
struct text_file;
int text_file_open(struct text_file **out, int fd, const char *name, struct err *e) MUST_CHECK;
/* Reads from `source` instead of fd. It returns a count, 0 at the end, or a negative errno. */
typedef int64_t text_file_source_fn(void *ctx, void *bytes, size_t size);
void text_file_set_source(struct text_file *f, text_file_source_fn *source, void *ctx);
/* Wipes and frees the reader but does not close fd. Accepts NULL. */
void text_file_close(struct text_file *f);
/* Returns 1 and the next chunk, 0 at the end, or an error. The chunk may be empty and is valid
 * until the next call. Text that precedes an error is returned first. Reads fd at most once. */
int text_file_next(struct text_file *f, struct slice *chunk, struct err *e) MUST_CHECK;
/* True if text_file_next will read fd. To avoid blocking, poll fd first in that case only. */
bool text_file_needs_input(const struct text_file *f);
/* Bytes read from fd so far, for progress reports. */
uint64_t text_file_offset(const struct text_file *f);

#endif
