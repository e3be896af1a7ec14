/* read: replay from any thread, up to a frontier fixed when the reader is opened (spec/history.md
 * section 8).
 *
 * A reader keeps a position and one buffer; it never holds more than one stored line beyond its 256
 * KiB window. It uses pread on files that only grow, so rotation beside it changes nothing. One
 * thread at a time per reader. Blocks. */
#ifndef JOURNAL_READ_H
#define JOURNAL_READ_H

#include <stdbool.h>
#include <stdint.h>

#include "base/err.h"
#include "base/uuid.h"
#include "history/journal/filter.h"
#include "history/journal/index/index.h"
#include "history/journal/journal.h"
#include "history/journal/line.h"

struct journal_reader;

/* Opens at the event behind `after` (NULL: the first). The snapshot is the frontier of now, or
 * `through` when given (an id not above the frontier). *snapshot (may be NULL) is that frontier;
 * with `through` only its last_id is filled. The filter's texts are borrowed for the reader's life.
 * ERR_NO_MEMORY, ERR_IO, ERR_CORRUPT. */
int journal_reader_open(struct journal *j, const struct uuid *after, const struct uuid *through,
                        const struct journal_filter *filter, struct journal_frontier *snapshot,
                        struct journal_reader **out, struct err *e) MUST_CHECK;
/* Puts a fresh reader so that it will give the last n matching events of its snapshot. Reads
 * backward. */
int journal_reader_last(struct journal_reader *r, uint64_t n, struct err *e) MUST_CHECK;
/* The same in steps: returns ERR_NOT_READY after about `budget_bytes`. Repeat the call then. */
int journal_reader_last_step(struct journal_reader *r, uint64_t n, uint64_t budget_bytes,
                             struct err *e) MUST_CHECK;
void journal_reader_close(struct journal_reader *r);

/* ERR_CORRUPT if damage has cut off the history's end, so that the frontier is not its newest
 * event. Call it after taking the frontier. */
int journal_check_end(struct journal *j, struct err *e) MUST_CHECK;
/* The same, unless the reader's `before` or `until` ends it ahead of the cut. */
int journal_reader_check_end(const struct journal_reader *r, struct err *e) MUST_CHECK;

/* 1: the next matching event (*l is valid until the next call). 0: the snapshot is exhausted.
 * Negative: ERR_IO, ERR_CORRUPT, ERR_NO_MEMORY. With `budget_bytes` not 0 it answers ERR_NOT_READY
 * each time it has passed over about that many bytes in all, so that a caller can look up
 * (client gone, shutdown) and go on by calling again; *l is then the last one it has looked at. */
int journal_reader_next(struct journal_reader *r, struct line *l, uint64_t budget_bytes,
                        struct err *e) MUST_CHECK;

/* When the last call gave 1, also after a rest: the next one gives the same event again. */
void journal_reader_again(struct journal_reader *r);
/* Between two calls of a reader that is slow to come again: gives back the window and the
 * descriptor; the next call goes on at the same place, and reads in smaller pieces from now on. *l
 * of the last call is gone. */
void journal_reader_rest(struct journal_reader *r);

/* Opens a reader and reads the event with this id into *l. ERR_NOT_FOUND if there is none. */
int journal_reader_open_at(struct journal *j, const struct uuid *id, struct journal_reader **out,
                           struct line *l, struct err *e) MUST_CHECK;
/* True when id is a committed event. ERR_ on failure, 1, or 0. */
int journal_has_event(struct journal *j, const struct uuid *id, struct err *e) MUST_CHECK;
/* Sets *position to the number of events up to and including this one, or to 0 if there is no such
 * event. It reads only the generation that holds the event, and those that are not yet counted. */
int journal_event_position(struct journal *j, const struct uuid *id, uint64_t *position,
                           struct err *e) MUST_CHECK;

/* Rows (source, stream, last id, count) at a frontier, ordered, for one source when given: fn is
 * called per row and may stop with non-zero. Summaries of closed generations are read, the
 * generation that holds `through` is scanned. source: plain name or empty. Any thread. It gives the
 * first `limit` rows after a pair, and takes no more than that from each summary. */
typedef int journal_stream_fn(void *ctx, const struct index_stream *row);
struct streams_range {
    struct slice source;
    struct slice after_source, after_stream; /* ptr NULL: from the start */
    uint32_t limit;
    struct slice allowed; /* as in sources.h */
};
int journal_read_streams_range(struct journal *j, const struct uuid *through,
                               const struct streams_range *range, journal_stream_fn *fn, void *ctx,
                               struct err *e) MUST_CHECK;

#endif
