/* scrub: removes the text of deleted rows from tallyman.sqlite and its WAL, while commits go on.
 *
 * Such text moves: from a page's gap into a free page, and from there into the end of an overflow
 * page. So a run closes these ways in turn, and SQLite zeroes every page that it frees meanwhile.
 *
 *   1 Rows of zeros fill all free pages, and are deleted again.
 *   2 The WAL is emptied, which zeroes the gaps of its pages (gap_filter.h).
 *   3 The writer's cache is dropped, and a slice of the file is swept (sweep.h); back to 2.
 *
 * A process's first run also sweeps the gaps of all pages, because an earlier release, a standby or
 * another program may have written them. Nothing is resumed after a restart. Loop thread only. */
#ifndef STORE_SCRUB_H
#define STORE_SCRUB_H

#include <pthread.h>
#include <stdatomic.h>

#include "store/store.h"

struct sweep;

struct scrub {
    struct store_job job;
    enum scrub_step { SCRUB_IDLE, SCRUB_FILLING, SCRUB_FREEING, SCRUB_SWEEPING } step;
    uint64_t wanted, begun; /* numbers of runs, from 1 */
    struct err result;      /* of the latest run that has ended */
    bool is_complete;       /* that run, too */
    bool has_clean_gaps;    /* the whole file, since a run of this process */
    bool has_swept;         /* the current run has begun its first slice */
    uint64_t next_slice_ns, next_report_ns;
    struct sweep *sweep;
    struct scrub_slice {
        pthread_t thread;
        bool is_running;
        atomic_bool has_ended, cancel;
        struct err result;
    } slice;
};

struct scrub_request {
    uint64_t run;     /* 0: none has been asked for */
    bool is_complete; /* once it has ended: no page had to be left alone */
};

constexpr int SCRUB_PENDING = 1;

/* Asks for a run that begins after this call, and is called again until the result is not
 * SCRUB_PENDING. After an error, the next call asks for another run. May be called in a job. */
int scrub_poll(struct store *s, struct scrub_request *request, struct err *e) MUST_CHECK;
/* Between transactions. */
void scrub_advance(struct store *s);
/* While it is true, no page may be moved within the file. */
bool scrub_is_sweeping(const struct store *s);
/* Ends a run that is under way. */
void scrub_close(struct store *s);

#endif
