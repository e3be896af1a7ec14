/* clickhouse_copy: copies the events table of the embedded engine to an external ClickHouse.
 *
 * It keeps no state. Each range of rows is compared, sent if it differs and compared again, so a
 * run that is repeated after any interruption sends only what is missing, or the months that lack
 * something if the two tables are sorted differently. Nothing is deleted.
 *
 * Each shard gets the events whose home it is. A tombstone no longer says which that was, so all
 * shards get those. */
#ifndef SINK_CLICKHOUSE_COPY_H
#define SINK_CLICKHOUSE_COPY_H

#include "events/clickhouse/clickhouse.h"

/* The reason of the pause after a final copy in which all rows matched. */
#define PAUSED_AFTER_COPY "moving to an external ClickHouse"

/* The rows that one project received in one month. Tombstones count as rows. */
struct copy_month {
    char project[256];
    int64_t month; /* YYYYMM */
    int64_t source_rows, destination_rows, sent_rows;
    bool differs;
};

struct copy_options {
    struct clickhouse_options source, destination; /* the latter may stand for shards */
    uint64_t batch_bytes;                          /* a batch holds at least one event */
    void (*report)(void *ctx, const struct copy_month *month);
    void *ctx;
};

/* Checks one side and creates its tables. After success, result->text is a warning or "". */
int clickhouse_copy_prepare(const struct clickhouse_options *side, struct sink_result *result,
                            struct err *e) MUST_CHECK;
/* For a table that the copy creates: UUID order if the source has it. */
enum table_layout clickhouse_copy_layout(const struct clickhouse_options *source);
/* Reports each month of either side. A difference is not an error. ERR_ENGINE_UNAVAILABLE. */
int clickhouse_copy(const struct copy_options *options, struct err *e) MUST_CHECK;

#endif
