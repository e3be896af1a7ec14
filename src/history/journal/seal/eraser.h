/* Applies the erasure events of a journal to its own files, in the background. */
#ifndef JOURNAL_ERASER_H
#define JOURNAL_ERASER_H

#include <pthread.h>
#include <stdatomic.h>

#include "history/journal/erasure.h"

/* Ids are those of erasure events, or zero for none. */
struct erasure_progress {
    struct uuid requested; /* the last one that journal_tick has seen */
    struct uuid applied;   /* this one and all before it are done */
    char error[256];       /* of the last attempt, or "" */
};

/* Any thread. */
void journal_get_erasures(struct journal *j, struct erasure_progress *out);
/* Rises whenever payloads leave the files. A copy in memory from before then must be dropped. */
unsigned journal_erasure_count(struct journal *j);

/* Collects the ids that the erasure events after *cursor name, and moves *cursor over those events.
 * It may stop early to bound the memory. Free out->ids in every case. Any thread. Blocks. */
int journal_collect_erasures(struct journal *j, struct uuid *cursor, struct erasure_ids *out,
                             struct err *e) MUST_CHECK;
/* Applies all pending erasures. This is what the thread runs; call it directly only without
 * options.threads, with nothing staged. ERR_NOT_READY: it has to wait, and e says for what. */
int journal_apply_erasures(struct journal *j, struct err *e) MUST_CHECK;

/* ---- inside the journal ---- */

struct eraser {
    /* The writer's. */
    pthread_t thread;
    bool running;
    /* Under sealer.work. */
    bool marked; /* the manifest has its erasure record */
    /* Under sealer.lock. */
    struct erasure_progress progress;
    atomic_uint count;
};

/* The writer calls it about once a second. */
void eraser_tick(struct journal *j);
/* Call it once sealer.stop is set. */
void eraser_stop(struct journal *j);
/* Adds the manifest's erasure record unless it is there. It must precede the first blank. */
int eraser_mark_manifest(struct journal *j, struct err *e) MUST_CHECK;
/* erase_segment.c: blanks the payloads that the set names in a sealed generation. */
int eraser_replace_segment(struct journal *j, uint32_t ordinal, const struct erasure_ids *set,
                           struct err *e) MUST_CHECK;
/* Durably removes replaced segments, sealed plain files and remnants. */
int eraser_remove_copies(struct journal *j, struct err *e) MUST_CHECK;

#endif
