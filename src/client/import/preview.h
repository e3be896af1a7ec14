/* A dry run: validates lines with the server's parser, in this process, and summarises them. */
#ifndef CLIENT_IMPORT_PREVIEW_H
#define CLIENT_IMPORT_PREVIEW_H

#include "base/buf.h"
#include "base/err.h"
#include "base/uuid.h"

#define IMPORT_PREVIEW_NAMES 1000

/* Start with a zeroed one. */
struct import_preview {
    uint64_t events, persons, other_events; /* other: beyond IMPORT_PREVIEW_NAMES */
    int64_t first_us, last_us;
    struct buf example; /* the caller frees it */
    size_t format_count, name_count;
    const char *format[16];
    struct import_preview_name {
        uint64_t count;
        size_t len;
        char text[200];
    } name[IMPORT_PREVIEW_NAMES];
};

/* Fails if the line is invalid. `format` is a static string. */
int import_preview_add(struct import_preview *p, const char *format, struct slice line,
                       struct err *e) MUST_CHECK;
/* The UUID that the server reads or derives from a line. It is zero for an invalid line, and if
 * `source` is NULL, also where a message ID stands for it.
 * These two return false if memory ran out. */
bool import_preview_uuid(const char *project, const char *source, struct slice line,
                         struct uuid *out);
/* `more` ends the totals, as text or as JSON fields. */
bool import_preview_print(struct import_preview *p, bool json, uint64_t invalid, bool complete,
                          const char *more);

#endif
