/* The forms of erasure: the event that requests one, and the blank that replaces a payload.
 *
 * A blank is `null` followed by spaces, as long as the payload was. Canonical JSON never looks like
 * that. The other hashes cover only content_hash, so they and every offset stay the same. */
#ifndef JOURNAL_ERASURE_H
#define JOURNAL_ERASURE_H

#include "history/journal/journal.h"
#include "history/journal/line.h"

#define ERASURE_STREAM  "tallyman.erasures"
#define ERASURE_IDS_MAX 1000 /* in one event */

/* Event ids, sorted and without repeats. */
struct erasure_ids {
    struct uuid *ids;
    size_t count;
};

/* Sorts the ids and drops repeats. */
void erasure_sort(struct erasure_ids *set);
/* The position of the first id that is not below `id`. */
size_t erasure_find(const struct erasure_ids *set, const struct uuid *id);

/* Builds the batch that requests an erasure. It borrows *event and *text, which the caller frees.
 * Returns false without memory. */
bool erasure_make_batch(const struct erasure_ids *set, struct buf *text,
                        struct journal_event *event, struct journal_batch *batch);
bool erasure_is_request(const struct line *l);
/* Appends the ids of a request to the set, which must have room for ERASURE_IDS_MAX more. Returns
 * false if the payload is malformed. */
bool erasure_read_request(const struct line *l, struct erasure_ids *set);

bool erasure_is_blank(struct slice payload);
/* System events and lineage markers, whose payloads the journal itself needs. */
bool erasure_is_protected(const struct line *l);
/* True if the set names this event and its payload can be erased but has not been. */
bool erasure_applies(const struct erasure_ids *set, const struct line *l);
/* Blanks those payloads in stored lines. Returns their number, or -1 if a line is malformed. */
int64_t erasure_blank_lines(const struct erasure_ids *set, struct buf *lines);

#endif
