/* Streams the files in a ZIP archive with libzip. */
#ifndef CLIENT_IMPORT_ZIP_H
#define CLIENT_IMPORT_ZIP_H

#include "os/text_file.h"

struct import_member {
    const char *name; /* ARCHIVE/PATH */
    uint64_t size;
    struct text_file *text; /* NULL if it is unreadable, or metadata of macOS */
    struct err error;       /* why it is unreadable */
};

/* Calls fn for every member except folders, until it returns false. fd is a regular file. */
int import_zip_read(int fd, const char *name, bool (*fn)(void *ctx, const struct import_member *),
                    void *ctx, struct err *e) MUST_CHECK;

#endif
