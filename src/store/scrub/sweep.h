/* sweep: zeroes unused bytes in the file tallyman.sqlite itself, where no checkpoint can: behind
 * the end of each row in its last overflow page, and if asked, in the gaps of all b-tree pages.
 *
 * It works in slices. Each holds a read transaction that began with an empty WAL, so the file is a
 * whole database, and no checkpoint can change it. Commits go on. A page is changed only if the
 * pointer map and the page's own structure agree about it.
 *
 * Power failure: only unused bytes are written, so any part of the writes may be lost. */
#ifndef STORE_SWEEP_H
#define STORE_SWEEP_H

#include <stdatomic.h>

#include "store/scrub/page_layout.h"

struct sweep_progress {
    uint32_t next_page; /* those before it were found clean; 0 after the last one */
    uint32_t page_count;
    bool has_doubts; /* a page was left alone, or the file has no pointer maps */
};

struct sweep;

int sweep_open(const char *path, bool with_gaps, struct sweep **out, struct err *e) MUST_CHECK;
/* nullptr is fine. */
void sweep_close(struct sweep *w);

/* Begins a slice. Returns 1 if the WAL is not empty, or else 0 or an error. */
int sweep_hold(struct sweep *w, struct err *e) MUST_CHECK;
/* After sweep_hold, on any thread: works until that time or `cancel`, syncs, and ends the slice.
 * The next slice starts at the first page that this one has changed, because the writer may have
 * read that page before, and may write it back. ERR_IO means that a write or the sync failed. */
int sweep_slice(struct sweep *w, uint64_t until_ns, const atomic_bool *cancel,
                struct err *e) MUST_CHECK;
struct sweep_progress sweep_progress(const struct sweep *w);

#endif
