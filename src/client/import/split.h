/* Splits the text of an export into records of one line each, holding one record at a time. It
 * follows only brackets and strings; the server validates the records. */
#ifndef CLIENT_IMPORT_SPLIT_H
#define CLIENT_IMPORT_SPLIT_H

#include "base/buf.h"
#include "client/import/format.h"

#define IMPORT_RECORD_MIB_MAX 16u

/* `line` is where the record starts, from 1. record->failed means that it is too long, or with
 * record->no_memory that memory ran out. Returns false to stop. */
typedef bool import_record_fn(void *ctx, uint64_t line, const struct buf *record);

/* Set the first three fields and zero the others. */
struct import_split {
    enum import_format format;
    import_record_fn *emit;
    void *ctx;
    bool stopped;
    uint64_t newlines, record_line;
    struct buf record;
    uint64_t depth;
    uint64_t list_depth; /* inside the array of records; else 0 */
    bool in_page, in_string, escaped, after_space;
};

void import_split_add(struct import_split *s, struct slice chunk);
/* Emits the last record. Returns false if the text ends inside an array or an indented object. */
bool import_split_end(struct import_split *s);
void import_split_free(struct import_split *s);

#endif
