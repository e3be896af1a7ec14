/* rescue: saves an open file that has lost its name, before closing it discards the data.
 *
 * The copy is written as FILE.unsaved, and renamed to FILE.rescued once it is synced. So a failure
 * or a crash leaves the first name, and either name keeps the next start from silently using
 * another file. All calls block. */
#ifndef OS_RESCUE_H
#define OS_RESCUE_H

#include <stddef.h>
#include <stdint.h>

#include "base/err.h"

struct rescue_file {
    const char *data;
    const char *name; /* relative to `data` */
    bool has_wal;     /* which may be another database's, and must not be applied to the copy */
};

/* Fills the empty file at `path`, which is also open as `fd`. It need not sync. */
typedef int rescue_write_fn(void *ctx, const char *path, int fd, struct err *e);

/* `bytes` is the size of the copy. Returns whether it is saved. `cause` tells the operator what
 * happened and what to do. */
bool rescue_save(const struct rescue_file *f, uint64_t bytes, rescue_write_fn *write, void *ctx,
                 char *cause, size_t cause_size);
/* ERR_REFUSED, with the step that ends it, while rescue_save has left a file. */
int rescue_check(const struct rescue_file *f, struct err *e) MUST_CHECK;

#endif
