/* groundhog_segment: rebuilds journal lines from a Parquet segment's rows and its manifest record.
 *
 * The rows lack batch_digest and batch_len, which the record lists. No line is returned before its
 * batch has passed every hash check. Both inputs are untrusted; no file is touched here. */
#ifndef HISTORY_ADOPT_GROUNDHOG_SEGMENT_H
#define HISTORY_ADOPT_GROUNDHOG_SEGMENT_H

#include "base/buf.h"
#include "history/journal/layout.h"
#include "json/read.h"

/* What to select from a segment. Readers disagree on whether event_id is a UUID or 16 bytes. */
#define GROUNDHOG_COLUMNS "* REPLACE (lower(hex(event_id)) AS event_id)"
#define GROUNDHOG_FIELDS  10

/* Starts zeroed, and serves all segments of a log in order. */
struct groundhog_segment {
    struct layout_generation listed; /* what the record says */
    char path[LAYOUT_SEGMENT_NAME + 16];
    struct json_iter batches;
    struct slice batch; /* the record's entry for the current batch */
    uint64_t rows, batch_rows;
    struct buf lines; /* of the current batch */
    struct buf field[GROUNDHOG_FIELDS], text;
    /* Of the last verified batch: */
    bool any;
    struct uuid first_id, last_id;
    uint8_t head[SHA256_LEN];
};

/* The record is borrowed until the segment ends. ERR_CORRUPT or ERR_UNSUPPORTED. */
int groundhog_segment_begin(struct groundhog_segment *s, struct slice record,
                            struct err *e) MUST_CHECK;
/* Takes a row as a JSON object. Returns 1 if it completes a batch, whose lines are then in
 * s->lines, 0 if it does not, or ERR_CORRUPT. */
int groundhog_segment_row(struct groundhog_segment *s, struct slice row, struct err *e) MUST_CHECK;
/* Checks the rows' number and range and the chain head against the record. */
int groundhog_segment_end(struct groundhog_segment *s, struct err *e) MUST_CHECK;
void groundhog_segment_free(struct groundhog_segment *s);

#endif
