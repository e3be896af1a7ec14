/* replica: moves a journal's stored lines to another journal. The same lines give the same ids,
 * receipts and chain head, however they are divided into files. */
#ifndef JOURNAL_REPLICA_H
#define JOURNAL_REPLICA_H

#include "history/journal/journal.h"

/* A point in a history. */
struct journal_position {
    uint64_t events;
    uint8_t head[SHA256_LEN];
};

/* Whole batches as stored, and the position after them. */
struct journal_span {
    struct slice lines;
    struct journal_position end;
};

bool journal_position_equal(const struct journal_position *a, const struct journal_position *b);
/* The published position. Any thread. */
struct journal_position journal_position(struct journal *j);

/* Lends the staged group, which may be empty. Until journal_commit, nothing may be staged and any
 * thread may read the lines. The group may then exist elsewhere, so that commit cannot be undone:
 * a full disk poisons the journal. Returns false if it is poisoned already. */
bool journal_freeze(struct journal *j, struct journal_span *out);

/* Drops the lines up to `from`. Returns false unless the rest leads from there to span->end, which
 * means that the histories differ. */
bool journal_span_continues(struct journal_span *span, const struct journal_position *from);
/* Verifies and appends lines that continue the journal. Needs the writer, with nothing staged.
 * ERR_NOT_READY: the index is incomplete and nothing happened. Any other error poisons. */
int journal_import(struct journal *j, struct slice lines, struct err *e) MUST_CHECK;

/* Passes the whole journal to fn, in spans that end with the first batch to reach `bytes`. */
typedef int journal_span_fn(void *ctx, const struct journal_span *span, struct err *e);
int journal_export(struct journal *j, size_t bytes, journal_span_fn *fn, void *ctx,
                   struct err *e) MUST_CHECK;

#endif
