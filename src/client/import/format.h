/* Recognises an export from the start of its text, so that a file in another format is reported
 * once instead of line by line. */
#ifndef CLIENT_IMPORT_FORMAT_H
#define CLIENT_IMPORT_FORMAT_H

#include "client/import/convert.h"

#define IMPORT_FORMAT_START_BYTES (64u << 10)

enum import_format {
    IMPORT_LINES,    /* one record on each line */
    IMPORT_VALUES,   /* indented objects, or arrays of objects */
    IMPORT_PAGES,    /* API responses, with the records in "results" */
    IMPORT_MANIFEST, /* a list of an export's files; it has no records */
    IMPORT_CSV,      /* or any other text; client/import/table.h decides */
};

/* `start` is the whole text or at least IMPORT_FORMAT_START_BYTES of it. Returns NULL, or
 * what the file is and what to do. */
const char *import_format_detect(const char *name, struct slice start, enum import_format *out);
/* Names the service that wrote a valid JSON record, or returns NULL. Sets *convert if the
 * endpoint cannot read its records. */
const char *import_format_service(struct slice record, import_convert_fn **convert);
/* The field `error`, as JSON, if the whole text is an API's error response; else empty. */
struct slice import_format_error(struct slice text);
/* True if the lines of this text end in a carriage return alone. */
bool import_format_has_cr_lines(struct slice start);

#endif
