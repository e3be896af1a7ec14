/* The Merkle tree over the history. Entry i is the event_hash of event i.
 *
 * A low-priority thread follows the published frontier through read.h, so appends do not wait for
 * it and only committed events are covered. Any thread may request a proof. */
#ifndef JOURNAL_TREE_H
#define JOURNAL_TREE_H

#include "history/journal/journal.h"
#include "history/journal/merkle.h"

struct tree;

struct tree_query {
    uint64_t size;            /* at most the event count of a complete frontier */
    const struct uuid *event; /* for an inclusion proof; otherwise NULL */
    uint64_t old;             /* for a consistency proof; at most size */
};

struct tree_proof {
    struct merkle_hash root;
    uint64_t index; /* of the event */
    struct merkle_path path;
};

/* Starts the thread if index/tree exists; otherwise the first proof does. If the journal runs
 * without threads, each proof extends the tree itself. Returns NULL without memory. */
struct tree *tree_new(struct journal *j);
/* Call it before journal_close. Accepts NULL. */
void tree_free(struct tree *t);

/* Blocks. Returns ERR_NOT_READY if the tree does not reach the size within a second, ERR_NOT_FOUND
 * if the event is not among the first `size`, or the error that keeps the tree from growing. */
int tree_prove(struct tree *t, const struct tree_query *q, struct tree_proof *out,
               struct err *e) MUST_CHECK;

#endif
