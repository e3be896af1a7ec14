/* Streams the files in a ZIP archive with libzip. */
#ifndef CLIENT_IMPORT_ZIP_H
#define CLIENT_IMPORT_ZIP_H

#include "os/text_file.h"

struct zip_file;

struct import_member {
    const char *name; /* ARCHIVE/PATH */
    uint64_t size;
    struct text_file *text; /* NULL if it is unreadable, or metadata of macOS */
    struct err error;       /* why it is unreadable */
    struct zip *archive;
    uint64_t index;
};

/* Calls fn for every member except folders, until it returns false. fd is a regular file. */
int import_zip_read(int fd, const char *name, bool (*fn)(void *ctx, const struct import_member *),
                    void *ctx, struct err *e) MUST_CHECK;
/* During that call: opens a second reader at the member's start. Close `file` after `text`. */
int import_zip_reopen(const struct import_member *m, struct text_file **text,
                      struct zip_file **file, struct err *e) MUST_CHECK;
void import_zip_close(struct zip_file *file);

#endif
