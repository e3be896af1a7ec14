/* erasure_report: the list of places that ends an erasure. */
#ifndef CLEANUP_ERASURE_REPORT_H
#define CLEANUP_ERASURE_REPORT_H

#include "events/clickhouse/clickhouse.h"
#include "store/mutations/user_erasure.h"

struct erasure_report {
    const struct user_erasure *erasure;
    const struct clickhouse_options *target;
    struct sqlite3 *db;
    bool scrubbed_all; /* the scrub left no page of tallyman.sqlite alone */
};

/* Appends a JSON array. It holds nothing that identifies the user. */
int erasure_report_put(const struct erasure_report *report, struct buf *out,
                       struct err *e) MUST_CHECK;

#endif
