/* read_internal: the reader's state, shared by read.c and read_last.c. */
#ifndef JOURNAL_READ_INTERNAL_H
#define JOURNAL_READ_INTERNAL_H

#include "base/timefmt.h"
#include "history/journal/internal.h"
#include "history/journal/read.h"
#include "history/journal/skip.h"

struct reader_position {
    uint32_t generation;
    uint64_t offset; /* the start of a line */
};

/* The progress of a backward search. */
struct last_search {
    bool begun;
    uint64_t found;
    struct reader_position oldest; /* of the matches found */
    struct reader_position floor;  /* earlier lines precede the filter's time */
    uint32_t generations_left;     /* the search is in the last of them */
    uint64_t until;                /* that generation has been searched from this offset on */
    uint64_t piece_bytes;
};

struct journal_reader {
    struct journal *j;
    struct journal_filter filter;
    struct journal_frontier snapshot;
    struct uuid through;
    uint32_t end_generation; /* ordinal of the last one to read */
    uint64_t end_offset;     /* bytes of it that belong to the snapshot */
    bool stop_at_through;    /* end by id: `through` was given */
    bool bounded;            /* the snapshot has an event beyond `before` or `until` */
    bool done;
    uint32_t generation;
    uint64_t offset;
    struct generation *held; /* its file is ours to read */
    struct bytes_file *file;
    struct bytes_reader bytes;
    struct buf window;
    uint64_t window_offset;
    size_t next;       /* of the next line in the window */
    size_t last;       /* length of the line before it, when that was the last one given; else 0 */
    size_t piece;      /* bytes read at a time: small while seeking */
    unsigned erasures; /* journal_erasure_count before the file was opened */
    char since[TIMEFMT_MS_LEN + 1]; /* the filter's time, as lines spell it */
    bool planned;                   /* `plan` is for the current generation */
    struct skip_plan plan;
    uint64_t plan_limit; /* that generation's bytes in the snapshot */
    uint64_t looked;     /* bytes searched since the last ERR_NOT_READY */
    struct last_search search;
};

/* The ID just below, which need not be an event's. */
struct uuid reader_id_before(const struct uuid *id);
/* Moves to the start of a line, and empties the window. */
void reader_place(struct journal_reader *r, uint32_t generation, uint64_t offset);
/* Makes the plan for the rest of the current generation, unless there is one. */
void reader_plan(struct journal_reader *r);
/* Opens the current generation. *limit is the number of its bytes in the snapshot. */
int reader_hold(struct journal_reader *r, uint64_t *limit, struct err *e) MUST_CHECK;
/* Parses the next line of the open generation and moves past it. Returns 1, or 0 at the limit. */
int reader_take_line(struct journal_reader *r, uint64_t limit, struct line *l,
                     struct err *e) MUST_CHECK;
/* The same for the first line that starts at byte `at` or later. */
int reader_take_line_from(struct journal_reader *r, uint64_t at, uint64_t limit, struct line *l,
                          struct err *e) MUST_CHECK;
bool reader_matches(const struct journal_reader *r, const struct line *l);
/* Gives up the open generation and the plan. */
void reader_release(struct journal_reader *r);

#endif
