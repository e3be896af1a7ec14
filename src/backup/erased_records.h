/* erased_records: the history records whose erased events a restored backup lacks. A restore cannot
 * erase those, and a connector's resend brings them back, so the operator gets a list. */
#ifndef BACKUP_ERASED_RECORDS_H
#define BACKUP_ERASED_RECORDS_H

#include "history/journal/line.h"

struct erased_records {
    struct buf events; /* the record of each as a JSON object's first fields, with a NUL */
    size_t count;
    uint64_t unlisted; /* events beyond the limit of memory */
};

void erased_records_add(struct erased_records *all, const struct line *event);
/* Appends a JSON array with the `source`, `stream`, `record_key` and number of `events` of each
 * record, in that order. Sets out->failed without memory. */
void erased_records_put(const struct erased_records *all, struct buf *out);
void erased_records_free(struct erased_records *all);

#endif
